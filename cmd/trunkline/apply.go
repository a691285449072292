package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/definitions"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/readiness"
	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/internal/xslices"
)

const applyHelp = `Make the cluster match the definitions in YAML or JSON files. The file - is standard input.
"trunkline cluster definitions" prints the current definitions, and docs/install.md#definitions has an example.

The command checks all definitions, secrets and rights before it changes anything, and is safe to repeat. It deletes no
topics, subscriptions or identities, and moves no subscription. It leaves omitted settings as they are, so write
"retention: 0" to remove a limit. A run is not a transaction: if a broker refuses a change, as for a quota, the command
shows the changes that it has made, and exits with 1.

An identity's grants, certificates, claims and suspended_members are complete lists, so what they lack is revoked,
except for credentials that expire. A certificate keeps its CA if you give only its name. While the brokers trust
several client CAs, a new one needs the form "DNS:billing.apps.example ca=KEY", and the refusal lists the keys.

--allow-data-loss is needed to lower a topic's retention, or to turn on its compaction or queue retention. It is also
needed for a policy that drops more messages: a new key pattern, the removal of its dead-letter topic, the
dead-letter topic ":drop", or fewer attempts with that.

A password or token is the single line of a file, whose path is relative to the definitions. When the file changes, the
next run replaces the secret, and the brokers close the connections that have used the old one. The token is stored as
the credential "declared", and the identity's other tokens stay.

A file may hold several YAML documents. Keys that begin with "x-" are ignored, so they can hold anchors. Every entry
except a grant needs a name. The other keys mean the same as the flags of the commands that create these objects:

  topics         retention, retention_bytes, queue_retention, log_compaction
  buckets        ttl, max_bytes, strict_partitioning
    both         partitions, replicas, partitioner, subscriptions,
                 segment_bytes, segment_age, compaction_lag,
                 tombstone_retention, log_append_time, max_kafka_batch_bytes,
                 kafka_settings (a map of Kafka's keys)
  subscriptions  shared (default: false), from (earliest by default, or latest)
    exclusive    filter, such as: key "a", prefix "b/", pattern "c/+"
    shared       lease, ordered, max_attempts, min_delay, max_delay,
                 dead_letter_topic, key_pattern
  identities     grants, quota, priorities, suspended, suspended_members,
                 password_file or password_hash, token_file, certificates,
                 claims
  grants         role, topics, subscription, and one of key_prefix,
                 key_pattern and reply_prefix
  quota          bytes_per_second, records_per_second, connections, partitions,
                 stored_bytes, publish_bytes_per_second,
                 consume_bytes_per_second
  priorities     default, most_urgent`

func applyCommand(contextFile *string) *cobra.Command {
	var dryRun bool
	var accepted definitions.Risks
	var admin string
	cmd := withJSON(&cobra.Command{
		Use: "apply FILE...", Short: "Create and update the topics, subscriptions and identities that files declare", Args: cobra.MinimumNArgs(1),
		Long: applyHelp,
		Example: `  trunkline apply shop.yaml --dry-run
  trunkline apply shop.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error {
			file, err := readDefinitions(cmd.InOrStdin(), args)
			if err != nil {
				return err
			}
			if len(file.Topics)+len(file.Buckets)+len(file.Identities) == 0 {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: the files declare nothing")
			}
			if admin != "" && isStandby(cmd.Context(), admin, *contextFile) {
				return printResult(cmd.OutOrStdout(), fields{}, "nothing was applied, because this site is a standby")
			}
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				plan, err := definitions.NewPlan(cmd.Context(), c, file)
				if err != nil {
					return fmt.Errorf("nothing was changed:\n%w", err)
				}
				if !dryRun {
					err = plan.Apply(cmd.Context(), accepted)
				}
				if errors.Is(err, definitions.ErrDataLoss) {
					err = fmt.Errorf("nothing was changed, because %w: add --allow-data-loss if you intend that", err)
				} else if errors.Is(err, definitions.ErrRevives) {
					err = fmt.Errorf("nothing was changed, because %w: add --%s if you intend that", err, reviveFlag)
				}
				return errors.Join(err, printChanges(cmd, plan, dryRun))
			})
		},
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the definitions and show the changes, without making them")
	cmd.Flags().BoolVar(&accepted.DataLoss, "allow-data-loss", false, "allow changes that may remove records, such as a shorter retention")
	cmd.Flags().BoolVar(&accepted.Revival, reviveFlag, false, "allow the files to end suspensions")
	cmd.Flags().StringVar(&admin, "unless-standby", "", "do nothing if the broker at this admin address is a standby")
	cmd.Flags().Lookup("unless-standby").Hidden = true // it serves the Helm chart
	return cmd
}

func isStandby(ctx context.Context, admin, contextFile string) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := probeAdmin(ctx, admin, "/readyz", contextFile)
	return readiness.IsStandby(err)
}

func readDefinitions(stdin io.Reader, paths []string) (_ *definitions.File, err error) {
	var file definitions.File
	for _, path := range paths {
		var text []byte
		if path == "-" {
			text, err = textfile.ReadAll(stdin, "standard input")
		} else {
			text, err = textfile.ReadRaw(path)
		}
		if err != nil {
			return nil, err
		}
		if err := file.Add(text, filepath.Dir(path)); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return &file, nil
}

func printChanges(cmd *cobra.Command, plan *definitions.Plan, dryRun bool) error {
	if wantsJSON(cmd) {
		return printJSON(cmd.OutOrStdout(), plan)
	}
	var text strings.Builder
	for _, c := range plan.Changes {
		verb := "would " + c.Action
		if c.Applied {
			verb = c.Action + "d"
		}
		fmt.Fprintf(&text, "%s %s %s\n", verb, c.Kind, c.Name)
		for _, detail := range c.Details {
			fmt.Fprintf(&text, "  %s\n", printable(detail))
		}
		if c.DataLoss != "" {
			fmt.Fprintf(&text, "  possible data loss: %s\n", c.DataLoss)
		}
	}
	summary := phrase.Plural(xslices.Count(plan.Changes, func(c *definitions.Change) bool { return c.Applied }), "change") + " made"
	if dryRun {
		summary = phrase.Plural(len(plan.Changes), "change") + " planned"
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s%s, %d unchanged\n", &text, summary, plan.Unchanged)
	return err
}

func clusterDefinitions(contextFile *string) *cobra.Command {
	var passwordHashes bool
	cmd := withJSON(&cobra.Command{
		Use: "definitions", Short: "Print the topics, subscriptions and identities in the format of apply", Args: cobra.NoArgs,
		Example: "  trunkline cluster definitions >cluster.yaml",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				file, err := definitions.Export(cmd.Context(), c, passwordHashes)
				if err != nil {
					return err
				}
				if wantsJSON(cmd) {
					return printJSON(cmd.OutOrStdout(), file)
				}
				return file.WriteYAML(cmd.OutOrStdout())
			})
		},
	})
	cmd.Flags().BoolVar(&passwordHashes, "password-hashes", false, "include the hashes of passwords; keep such a file secret")
	return cmd
}
