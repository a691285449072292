package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/cmd/internal/phrase"
)

func clusterBackup(contextFile *string) *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "backup --out FILE",
		Short: "Write the topics, their settings, the brokers, the cursors and the access rights to a file",
		Long: `backup writes what clients can see of the cluster's metadata. It holds no records: those are exported topic by topic. It does not
hold tokens or the identities of named producers, which no client can list.`,
		Example: "  trunkline cluster backup --out /backup/cluster.json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				b, err := archive.BackupCluster(cmd.Context(), c, out)
				if err != nil {
					return addTimeoutCause(cmd.Context(), c.Admin(), err)
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "backed up cluster %s: %s, %s\n", b.Cluster, phrase.Plural(len(b.Topics), "topic"), phrase.Plural(len(b.Brokers), "broker"))
				return err
			})
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "file; replaced if it is there (required)")
	if err := cmd.MarkFlagRequired("out"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

// notRestored is printed after every restore.
const notRestored = `not restored:
  records and cursors     trunkline topic import DIR --subscriptions, for each export
  named producers         their sequences begin at 0 again: a program that asks how far it got (NextSequence) must not trust that here
  brokers and placement   the cluster places the replicas on the brokers that it has
`

func restoredAccess(r *archive.Restored) string {
	if r.Access == nil {
		return ""
	}
	return fmt.Sprintf("created %d identities %v, %d were there %v\n", len(r.Access.Created), r.Access.Created, len(r.Access.Present), r.Access.Present)
}

// notRestoredAccess continues notRestored.
func notRestoredAccess(r *archive.Restored) (text string) {
	if r.Backup == nil {
		return ""
	}
	if r.Access == nil && len(r.Backup.Identities) > 0 {
		text += fmt.Sprintf("  identities and rights   the backup has %d: run this again with --access\n", len(r.Backup.Identities))
	}
	if r.Access != nil && len(r.Access.Fewer) > 0 {
		text += fmt.Sprintf("  rules                   these were there, with fewer rules than in the backup: %v\n", r.Access.Fewer)
	}
	if r.Access != nil && len(r.Access.Tokens) > 0 {
		text += fmt.Sprintf("  tokens                  trunkline access add-token NAME --from-file FILE, for each of %v\n", r.Access.Tokens)
	}
	if r.Access != nil && len(r.Access.Taken) > 0 {
		text += fmt.Sprintf("  certificates, claims    other identities have some now that these had: %v\n", r.Access.Taken)
	}
	if r.Access != nil && len(r.Access.Owned) > 0 {
		text += fmt.Sprintf("  identities of tenants   each tenant creates its own again, and an administrator adds certificates and claims: %v\n", r.Access.Owned)
	}
	if r.Backup.On {
		text += "  access control          it was on: trunkline access on, unless this cluster was founded with it\n"
	}
	return text
}

func clusterRestore(contextFile *string) *cobra.Command {
	var o archive.RestoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create the topics of a backup, empty",
		Long: `restore creates the topics that the cluster does not have. It refuses, before it creates anything, a backup with a topic that the
cluster has with different settings. If interrupted, it resumes when it is run again.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				r, err := archive.RestoreClusterWith(cmd.Context(), c, args[0], o)
				if err != nil {
					return err
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "created %d topics %v, %d were there %v\n%s%s%s",
					len(r.Created), r.Created, len(r.Present), r.Present, restoredAccess(r), notRestored, notRestoredAccess(r))
				return err
			})
		},
	}
	cmd.Flags().IntVar(&o.Replicas, "replicas", 0, "replicas of every topic, for a cluster with fewer brokers (0: as they were)")
	cmd.Flags().BoolVar(&o.Access, "access", false, "also create the identities that the cluster does not have, with rules and quotas; tokens must be added again")
	return cmd
}
