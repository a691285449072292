package main

import (
	"fmt"

	"github.com/spf13/cobra"
)

func archivePrune() *cobra.Command {
	return &cobra.Command{
		Use: "prune URL", Short: "Delete what has expired, on behalf of brokers that may not delete", Args: cobra.ExactArgs(1),
		Long: `Delete the objects that no restorable moment needs.

Brokers do this themselves if their credentials permit it. Otherwise, run this command regularly with credentials that do.
The brokers' archive.retention decides what has expired. The cluster can keep running.`,
		Example: "  trunkline archive prune s3://backups/calls --key-file archive.key",
		RunE: func(cmd *cobra.Command, args []string) error {
			a, err := openArchive(cmd, args[0])
			if err != nil {
				return err
			}
			a = a.WithRetries()
			latest, err := a.Latest(cmd.Context())
			if err != nil {
				return err
			}
			if err := a.Prune(cmd.Context(), latest.Oldest); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "The archive now holds only what cuts %d and later need.\n", latest.Oldest)
			return err
		},
	}
}
