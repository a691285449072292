package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/bytesize"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

func accessQuota(contextFile *string) *cobra.Command {
	var records uint64
	var connections, partitions uint32
	cmd := &cobra.Command{
		Use: "quota IDENTITY", Short: "Show or set the quota of an identity and the identities it owns", Args: cobra.ExactArgs(1),
		Long: `Set the quota of an identity and the identities it owns. Limits that you omit stay unchanged, and 0
means no limit. Without flags, the command shows the quota.

A client that publishes or consumes too fast is throttled and loses no records. With a limit on stored bytes, each
topic needs --retention-bytes, and their sum must fit in the limit, plus one segment and the Raft log for each
partition (see docs/limits.md). Brokers refuse topics and connections beyond the limit. A client has one connection
to each broker that it uses, including the broker of its standby connection.`,
		Example: "  trunkline access quota acme.admin --bytes 10MiB --records 5000 --connections 200 --partitions 64 --stored 100GiB",
		RunE: func(cmd *cobra.Command, args []string) error {
			change := client.QuotaChange{
				RecordsPerSecond: ifChanged(cmd, "records", records),
				Connections:      ifChanged(cmd, "connections", connections), Partitions: ifChanged(cmd, "partitions", partitions),
			}
			for flag, limit := range map[string]**uint64{
				"bytes": &change.BytesPerSecond, "stored": &change.StoredBytes,
				"publish-bytes": &change.PublishBytesPerSecond, "consume-bytes": &change.ConsumeBytesPerSecond,
			} {
				size, err := bytesize.Parse(cmd.Flag(flag).Value.String())
				if err != nil {
					return fmt.Errorf("--%s: %w", flag, err)
				}
				*limit = ifChanged(cmd, flag, uint64(size))
			}
			return withIdentity(cmd.Context(), *contextFile, args[0], func(ctx context.Context, a *client.Admin) (err error) {
				var id *client.Identity
				if change == (client.QuotaChange{}) {
					id, err = a.Identity(ctx, args[0])
				} else {
					id, err = a.ChangeIdentity(ctx, args[0], client.IdentityChange{Quota: &change})
				}
				if err != nil {
					return err
				}
				return printResult(cmd.OutOrStdout(), fields{"name": id.Name, "owner": id.Owner, "quota": quotaRow(id.Quota)}, "%s: %s", id.Name, quotaOf(id))
			})
		},
	}
	cmd.Flags().String("bytes", "0", "bytes per second on each broker, like 10MiB, for publishing and for consuming")
	cmd.Flags().String("publish-bytes", "0", "replaces --bytes for publishing, unless it is 0")
	cmd.Flags().String("consume-bytes", "0", "replaces --bytes for consuming, unless it is 0")
	cmd.Flags().Uint64Var(&records, "records", 0, "records published per second on each broker")
	cmd.Flags().Uint32Var(&connections, "connections", 0, "connections to each broker")
	cmd.Flags().Uint32Var(&partitions, "partitions", 0, "total partitions of the topics that the identity manages")
	cmd.Flags().String("stored", "0", "total retention size of the topics that the identity manages, per replica, like 100GiB")
	return cmd
}

// ifChanged returns the value of a flag, nil if the flag is not on the command line.
func ifChanged[T any](cmd *cobra.Command, flag string, value T) *T {
	if !cmd.Flags().Changed(flag) {
		return nil
	}
	return &value
}

// quotaOf says what limits an identity.
func quotaOf(id *client.Identity) string {
	if id.Owner != "" {
		return "shares the limits of " + id.Owner
	}
	return quotaText(id.Quota)
}

// addQuotaHint adds to the error of a client that has waited too long that a quota may be why: brokers slow it down without a word.
func addQuotaHint(ctx context.Context, a *client.Admin, topic string, err error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout/5)
	defer cancel()
	me, unknown := a.ExplainAccess(ctx, "", client.Rule{Role: protocol.RolePublish, Topics: topic})
	if unknown != nil {
		return err
	}
	id, unknown := a.Identity(ctx, me.Identity)
	if unknown != nil || id.Owner == "" && id.Quota.BytesPerSecond == 0 && id.Quota.PublishBytesPerSecond == 0 && id.Quota.RecordsPerSecond == 0 {
		return err
	}
	return fmt.Errorf("%w; a quota may be throttling this client (%s: %s): use --timeout 0 to keep waiting", err, id.Name, quotaOf(id))
}

func quotaText(q client.Quota) string {
	var limits []string
	add := func(n uint64, text string) {
		if n != 0 {
			limits = append(limits, text)
		}
	}
	add(q.BytesPerSecond, phrase.Size(q.BytesPerSecond)+"/s")
	add(q.PublishBytesPerSecond, phrase.Size(q.PublishBytesPerSecond)+"/s published")
	add(q.ConsumeBytesPerSecond, phrase.Size(q.ConsumeBytesPerSecond)+"/s consumed")
	add(q.RecordsPerSecond, fmt.Sprintf("%d records/s", q.RecordsPerSecond))
	add(uint64(q.Connections), phrase.Plural(int(q.Connections), "connection"))
	add(uint64(q.Partitions), phrase.Plural(int(q.Partitions), "partition"))
	add(q.StoredBytes, phrase.Size(q.StoredBytes)+" stored")
	return cmp.Or(strings.Join(limits, ", "), "no limits")
}
