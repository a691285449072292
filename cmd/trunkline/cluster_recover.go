package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func clusterRecover(contextFile *string) *cobra.Command {
	var lost []uint
	var r majorityRecovery
	cmd := &cobra.Command{
		Use: "recover --lost ID,...", Short: "Recover the partitions and the metadata that have permanently lost their majority", Args: cobra.NoArgs,
		Long: `Give up brokers whose data is permanently lost. Each partition that has no majority without them, and
likewise the metadata, continues from its best surviving replica. Acknowledged changes that only the lost brokers had
are lost. If you can start those brokers with their data directories, do that instead.

If the archive has more than the survivors, the whole cluster continues from that. If each has changes that the other
lacks, the command refuses until you choose a --source.

The lost brokers must be stopped, and all others must be running. The cluster never accepts the lost replicas
again, but empty brokers may replace them. The command shows what may be lost, and asks before it changes anything. If it
is interrupted, run it again.`,
		Example: `  trunkline cluster recover --lost 4,5 --dry-run
  trunkline cluster recover --lost 4,5`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				r.lost = xslices.Map(lost, func(id uint) protocol.BrokerID { return protocol.BrokerID(id) })
				r.call = c.Admin().RecoverCluster
				return r.run(cmd)
			})
		},
	}
	cmd.Flags().UintSliceVar(&lost, "lost", nil, "brokers whose data is permanently lost (required)")
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "only show what would be recovered and what may be lost")
	cmd.Flags().StringVar(&r.source, "source", "", "archive or survivors (default: the one that has all that the other has)")
	cmd.Flags().BoolVar(&r.yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&r.revive, reviveFlag, false, "continue if the archive cannot be read, and accept that recently revoked credentials and rights may be valid again")
	if err := cmd.MarkFlagRequired("lost"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

type majorityRecovery struct {
	lost        []protocol.BrokerID
	dryRun, yes bool
	revive      bool
	source      string
	call        func(context.Context, []protocol.BrokerID, client.RecoverOptions) (*client.ClusterRecovery, error)
}

func (r *majorityRecovery) run(cmd *cobra.Command) error {
	out, brokers := cmd.OutOrStdout(), phrase.Brokers(r.lost)
	progress := func(step string) { fmt.Fprintf(cmd.ErrOrStderr(), "The cluster is %s.\n", step) }
	o := client.RecoverOptions{DryRun: true, ReviveRevokedRights: r.revive, Source: r.source, OnProgress: progress}
	plan, err := r.call(cmd.Context(), r.lost, o)
	switch {
	case err != nil:
		return err
	case plan.Resumed:
		fmt.Fprintln(out, "An earlier recovery was interrupted, and must be finished.")
	case len(plan.Partitions) == 0:
		_, err := fmt.Fprintf(out, "Nothing needs to be recovered: the metadata and all partitions have a majority without %s. "+
			"Replace or decommission any lost broker that is still listed.\n", brokers)
		return err
	}
	o.DryRun, o.Source = false, wire.RecoverFromSurvivors // The source must be the one that was shown.
	if !plan.Archived.IsZero() {
		o.Source = wire.RecoverFromArchive
		fmt.Fprintf(out, "The whole cluster restarts on the survivors, from the archive's state of %s, in which every transaction is whole. "+
			"Whatever it has acknowledged since then is lost.\n", archiveTime(plan.Archived))
	} else if err := printLosses(out, plan.Partitions); err != nil {
		return err
	}
	if _, err := fmt.Fprint(out, listRevocations("The survivors lack these revocations, which are taken from the archive:", plan.Revoked)); err != nil {
		return err
	}
	if r.dryRun {
		_, err := fmt.Fprintln(out, "This was a dry run, so nothing was changed.")
		return err
	}
	if !r.yes {
		if err := confirm(cmd, fmt.Sprintf("Accept these losses, and give up the data of %s permanently?", brokers)); err != nil {
			return err
		}
	}
	done, err := r.call(cmd.Context(), r.lost, o)
	if err != nil {
		return err
	}
	if !done.Archived.IsZero() {
		_, err := fmt.Fprintf(out, "The cluster continues without %s. It serves once the survivors have downloaded what they lack; "+
			"their /readyz shows when.\n", brokers)
		return err
	}
	if other := xslices.Filter(done.Partitions, func(p client.RecoveredPartition) bool { return !slices.Contains(plan.Partitions, p) }); len(other) > 0 {
		fmt.Fprintln(out, "These results differ from the plan:")
		if err := printLosses(out, other); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(out, "The cluster has recovered without %s. It restores its replicas as far as it has brokers for them; "+
		"`trunkline cluster health` shows what remains.\n", brokers)
	return err
}

func printLosses(out io.Writer, partitions []client.RecoveredPartition) error {
	if len(partitions) == 0 {
		return nil
	}
	if err := table(out, "PARTITION\tCONTINUES ON\tWHAT MAY BE LOST", partitions, func(p client.RecoveredPartition) string {
		return fmt.Sprintf("%s\tbroker %d\t%s", phrase.Partition(cmp.Or(p.Topic, phrase.Metadata), uint32(p.Partition)), p.Broker, describeLoss(p))
	}); err != nil {
		return err
	}
	_, err := fmt.Fprintln(out, "Cursors, jobs, keys, Kafka groups and MQTT sessions in these partitions may lose their latest changes too, "+
		"and a transaction may lose its part in them.")
	return err
}

func describeLoss(p client.RecoveredPartition) string {
	switch {
	case p.Topic == "":
		return "the latest changes to topics, identities and rights"
	case p.Empty:
		return "EVERYTHING: no usable replica has survived"
	case p.LastAppend.IsZero():
		return fmt.Sprintf("records from offset %d on", p.Next)
	}
	return fmt.Sprintf("records from offset %d on, published after %s", p.Next, p.LastAppend.UTC().Format(time.RFC3339))
}
