package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/bytesize"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// withClient runs do with a connected client and no deadline.
func withClient(ctx context.Context, file string, do func(*client.Client) error) (err error) {
	c, err := connect(ctx, file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(canceled())) }()
	return do(c)
}

func topicExport(contextFile *string) *cobra.Command {
	var out, until, throttle string
	var partitions []uint
	var pack, salvage bool
	var replica uint64
	cmd := &cobra.Command{
		Use:   "export NAME --out DIR",
		Short: "Copy the records of a topic into a directory",
		Long: `Copy the batches of each partition exactly as they are stored, from the oldest record to the current
end, together with the positions of all subscriptions. An interrupted export resumes when you run it again with the
same directory. The export is complete when the directory contains manifest.json. If an offset given with --until lies
within a batch, the whole batch is exported.

Of a compacted topic, the latest value of each key is exported, as of the moment at which its partition is finished.

Use --salvage for partitions that have no leader because they have permanently lost a majority of their replicas. Each
is copied from its most complete replica. Later records that only the lost replicas had are lost, even if they were
acknowledged; the manifest records where each partition ends. Do not use --salvage if the other brokers can come back:
start them instead.

The exit code is 0 if nothing is missing, 3 if the export can be imported but lacks what the command has listed, and
1 if it is not finished.`,
		Example: `  trunkline topic export calls --out /backup/calls
  trunkline topic export calls --out /backup/x --partitions 0,3 --throttle 20MiB`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o := archive.ExportOptions{Pack: pack, Salvage: salvage, Replica: protocol.BrokerID(replica)}
			o.Warnings = cmd.ErrOrStderr()
			var err error
			if o.Until, err = parseUntil(until); err != nil {
				return err
			}
			if o.BytesPerSecond, err = parseThrottle(throttle); err != nil {
				return err
			}
			for _, p := range partitions {
				if p >= protocol.MaxPartitions {
					return fmt.Errorf("--partitions %d is above %d", p, protocol.MaxPartitions-1)
				}
				o.Partitions = append(o.Partitions, protocol.Partition(p))
			}
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				if !salvage && replica == 0 {
					looking, stop := context.WithCancel(cmd.Context())
					defer stop()
					go watchLeaders(looking, c.Admin(), args[0], cmd.ErrOrStderr(), o.Partitions...)
				}
				started := time.Now()
				m, err := archive.Export(cmd.Context(), c, args[0], out, o)
				if err != nil {
					return addTimeoutCause(cmd.Context(), c.Admin(), err)
				}
				return reportExport(cmd.OutOrStdout(), cmd.ErrOrStderr(), m, o, started)
			})
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "output directory, created if it is missing (required)")
	cmd.Flags().UintSliceVar(&partitions, "partitions", nil, "export only these partitions (default: all)")
	cmd.Flags().StringVar(&until, "until", "now", "where to end: now, or offsets like 0=1200,3=800 for those partitions")
	cmd.Flags().BoolVar(&pack, "compress", false, "compress with zstd")
	cmd.Flags().BoolVar(&salvage, "salvage", false, "copy partitions without a leader from the most complete remaining replica; records may be lost")
	cmd.Flags().Uint64Var(&replica, "replica", 0, "copy the replicas on this broker, to save one copy of a diverged partition")
	cmd.MarkFlagsMutuallyExclusive("salvage", "replica")
	cmd.Flags().StringVar(&throttle, "throttle", "0", "maximum bytes per second, like 20MiB (0: no limit)")
	if err := cmd.MarkFlagRequired("out"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

// exitLosses is the exit code of an export that is finished but lacks something.
const exitLosses = exitCode(3)

// reportExport prints the result of an export, and returns the error that sets the exit code.
func reportExport(out, warnings io.Writer, m *archive.Manifest, o archive.ExportOptions, started time.Time) error {
	err := errors.Join(printManifest(out, "exported", m), printAge(warnings, m, started))
	// A resumed export keeps the partitions of its first run, which may have asked for fewer.
	partial := len(o.Partitions) == 0 && o.Replica == 0 && len(m.Partitions) < m.Topic.Partitions
	if err == nil && (partial || len(m.Losses()) > 0) {
		return exitLosses
	}
	return err
}

// parseUntil reads "now" or a list of PARTITION=OFFSET.
func parseUntil(s string) (map[protocol.Partition]protocol.Offset, error) {
	if s == "now" {
		return nil, nil
	}
	ends := map[protocol.Partition]protocol.Offset{}
	for _, part := range strings.Split(s, ",") {
		p, o, ok := strings.Cut(part, "=")
		partition, err := strconv.ParseUint(p, 10, 32)
		offset, err2 := strconv.ParseUint(o, 10, 64)
		if !ok || err != nil || err2 != nil {
			return nil, fmt.Errorf("--until %q is neither now nor a list of PARTITION=OFFSET like 0=1200,3=800", s)
		}
		ends[protocol.Partition(partition)] = protocol.Offset(offset)
	}
	return ends, nil
}

func parseThrottle(s string) (int, error) {
	n, err := bytesize.Parse(s)
	if err != nil {
		return 0, fmt.Errorf("--throttle: %w", err)
	}
	return int(n), nil
}

func printManifest(w io.Writer, what string, m *archive.Manifest) error {
	var text strings.Builder
	fmt.Fprintf(&text, "%s %s: %s in %s, %d bytes, export %s\n",
		what, m.Topic.Name, phrase.Plural(int(m.Records()), "record"), phrase.Plural(len(m.Partitions), "partition"), m.Bytes(), m.ID)
	if len(m.Partitions) < m.Topic.Partitions {
		fmt.Fprintf(&text, "The export has only %d of the topic's %d partitions.\n", len(m.Partitions), m.Topic.Partitions)
	}
	for _, p := range m.Partitions {
		if s := p.Salvaged; s != nil && s.Selected {
			fmt.Fprintf(&text, "partition %d: exported the copy on broker %d, which ends at offset %d\n", p.Partition, s.Broker, p.End)
		}
	}
	for _, loss := range m.Losses() {
		fmt.Fprintln(&text, loss)
	}
	return printResult(w, fields{
		"id": m.ID, "topic": m.Topic.Name, "records": m.Records(), "partitions": len(m.Partitions), "bytes": m.Bytes(), "losses": orEmpty(m.Losses()),
	}, "%s", &text)
}

// printAge warns of an export that an earlier command began: where it ends was fixed then. Whoever exports into the same directory
// every night has one backup, of the first night.
func printAge(w io.Writer, m *archive.Manifest, started time.Time) error {
	if !m.Begun.Before(started.Truncate(time.Second)) { // manifests know no fractions
		return nil
	}
	_, err := fmt.Fprintf(w, "This export began at %s, and records published since then are not in it: export them into a new directory.\n",
		m.Begun.Format(time.RFC3339))
	return err
}

// addExportHint says what a directory should be that is no export.
func addExportHint(err error) error {
	if missing, ok := errors.AsType[*fs.PathError](err); ok && filepath.Base(missing.Path) == "manifest.json" && errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; give a directory written by `trunkline topic export NAME --out DIR`", err)
	}
	return err
}

func topicVerify() *cobra.Command {
	return &cobra.Command{
		Use: "verify DIR", Short: "Check every byte of an export, without a cluster", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := archive.Verify(args[0])
			if err != nil {
				return addExportHint(err)
			}
			return printManifest(cmd.OutOrStdout(), "good:", m)
		},
	}
}

func topicImport(contextFile *string) *cobra.Command {
	var o archive.ImportOptions
	var throttle, compression string
	cmd := &cobra.Command{
		Use:   "import DIR",
		Short: "Write the records of an export into a topic",
		Long: `Check the whole export, create the topic with its original settings if it does not exist, and copy every
record to its original partition and offset. Those partitions must never have been written to. An interrupted import
resumes when you run it again, and repeating a complete import does nothing. If the records need more than the topic's
size limit, the import raises it.

The topic is held until 'trunkline topic resume' if it gets another name, or if the export has work queues.

Under its original name, and always for a bucket, new records continue after a gap of at least 50 billion offsets,
because the original may have issued more since the export. Pass --no-gap if it has not.`,
		Example: `  trunkline topic import /backup/calls --subscriptions
  trunkline topic import /backup/calls --topic calls-copy
  trunkline topic import /backup/calls --cursors /backup/cluster.json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var ok bool
			if o.Compression, ok = compressions[compression]; !ok {
				return fmt.Errorf("--compression %q must be auto, none, zstd or s2", compression)
			}
			var err error
			if o.BytesPerSecond, err = parseThrottle(throttle); err != nil {
				return err
			}
			o.Warnings, o.Hold = cmd.ErrOrStderr(), chosenHold(cmd)
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error { return importTopic(cmd, c, args[0], o) })
		},
	}
	cmd.Flags().StringVar(&o.Topic, "topic", "", "topic to write to (default: the original name)")
	cmd.Flags().IntVar(&o.Replicas, "replicas", 0, "number of replicas if the topic is created (default: the original number)")
	cmd.Flags().BoolVar(&o.Subscriptions, "subscriptions", false, "create the subscriptions and Kafka consumer groups, positioned after the records that they had acknowledged")
	cmd.Flags().BoolVar(&o.NoGap, "no-gap", false, "continue at the exported offsets, because nothing was written to the original since")
	addHoldFlag(cmd)
	cmd.Flags().BoolVar(&o.AllowRenamedHeaders, "allow-renamed-headers", false, "import even if brokers will rename headers that name topics on which you lack the right")
	cmd.Flags().BoolVar(&o.AllowRedelivery, "allow-redelivery", false,
		"create shared subscriptions even if finished messages may get the receipt \"expired\"")
	cmd.Flags().StringVar(&o.Cursors, "cursors", "", "like --subscriptions, but take positions that the export lacks from this file, written by 'trunkline cluster backup'")
	cmd.Flags().StringVar(&compression, "compression", "auto", "compression of the stored batches: none, or zstd for any other value")
	cmd.Flags().StringVar(&throttle, "throttle", "0", "maximum bytes per second, like 20MiB (0: no limit)")
	return cmd
}

// importTopic imports an export, and prints the result.
func importTopic(cmd *cobra.Command, c *client.Client, dir string, o archive.ImportOptions) error {
	r, err := archive.Import(cmd.Context(), c, dir, o)
	if err != nil {
		return addExportHint(err)
	}
	text := fmt.Sprintf("imported into %s: %d records, %d of them by an earlier run; %d cursors placed", r.Topic, r.Records, r.Before, r.Cursors)
	if r.GroupOffsets > 0 {
		text += fmt.Sprintf("\ncommitted %s of Kafka consumer groups", phrase.Plural(r.GroupOffsets, "offset"))
	}
	if r.Held {
		text += "\n" + heldText(r.Topic)
	} else {
		text += fmt.Sprintf("\n%s is in service: start its applications.", r.Topic)
	}
	result := fields{"topic": r.Topic, "records": r.Records, "cursors": r.Cursors, "group_offsets": r.GroupOffsets, "held": r.Held}
	return printResult(cmd.OutOrStdout(), result, "%s", text)
}
