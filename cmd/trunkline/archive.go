package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/textfile"
)

func archiveCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "archive", Short: "Inspect the continuous backup, and switch sites",
		Long: `Work with the archive that brokers write when archive.url is set.

These commands read the store directly, so they also work when the cluster is lost. URL is file:///DIRECTORY or
s3://BUCKET/PREFIX, and docs/disaster-recovery.md describes its parameters and credentials.`,
	}
	cmd.PersistentFlags().String("key-file", "", "file with the key of an encrypted archive")
	cmd.AddCommand(archiveStatus(), archiveVerify(), archivePromote(), archivePrune(), archiveRecreate(), archiveRestoreTopic(contextFile))
	return cmd
}

// openArchive opens the archive at a URL with the command's --key-file.
func openArchive(cmd *cobra.Command, url string) (*archive.Archive, error) {
	store, err := objectstore.Open(url)
	if err != nil {
		return nil, err
	}
	path, _ := cmd.Flags().GetString("key-file")
	if path == "" {
		return archive.New(store, nil), nil
	}
	file, err := textfile.ReadRaw(path)
	if err != nil {
		return nil, fmt.Errorf("--key-file: %w", err)
	}
	key, err := archive.ParseKey(file)
	if err != nil {
		return nil, fmt.Errorf("--key-file: %w", err)
	}
	return archive.New(store, key), nil
}

// archiveTime prints a time in a form that --at accepts.
func archiveTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
