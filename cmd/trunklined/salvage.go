package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/broker/salvage"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// exitLosses is the exit code for errLosses.
const exitLosses = 3

var errLosses = errors.New("the exports are written and can be imported, but lack what is listed above")

// salvager copies the replicas in a directory into one export for each topic.
type salvager struct {
	out, topic string
	ends       string // the file for the ends of a replayed topic
	partitions int
	report     io.Writer

	groups       map[protocol.TopicID][]wire.GroupOffset
	hasAllGroups bool
	tail         bool // see salvage.Source.Tail
	lost         bool // the report has listed a loss
}

func salvageCommand() *cobra.Command {
	var s salvager
	cmd := &cobra.Command{
		Use:   "salvage DIR --out DIR",
		Short: "Copy the intact records of a damaged data directory into exports",
		Long: `Read the data directory of a stopped broker, or one partition directory, which may be quarantined or
offline in a running broker. The command changes nothing there. For each topic it writes an export to OUT/TOPIC, for
'trunkline topic import'. If that directory already holds an export of the topic, the missing partitions are added.

The command copies every intact batch from the segments and the journal, with the subscriptions and the offsets of Kafka
consumer groups. It skips damage, and prints what is missing. The exit code is 0 if nothing is, 3 if the exports can be
imported but lack something, and 1 if they could not be written.

It needs neither the checkpoint, the segments' indexes, the identity files nor the journal. After a power failure,
however, the newest records may be only in the journal, which is replayed if it and the checkpoint are readable and the
partition's directory is in its usual place. Of a compacted partition, the records that are older than the compaction
lag survive only if its key index is readable.

Records of aborted transactions are left out. So are those of open ones, which count as missing because they may have
committed elsewhere. Both are taken for committed if neither the checkpoint nor the journal describes them.

Given a directory partitions/unreplicated/N of a former primary, the command exports only the records that were not in
the archive when another site was promoted. The broker may be running.`,
		Example: `  trunklined salvage /var/lib/trunkline --out /backup/salvaged
  trunklined salvage /var/lib/trunkline/partitions/17 --out /backup/salvaged`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s.report = cmd.OutOrStdout()
			return s.run(cmd.Context(), args[0])
		},
	}
	cmd.Flags().StringVar(&s.out, "out", "", "directory for the exports, outside the data directory (required)")
	cmd.Flags().StringVar(&s.topic, "topic", "", "salvage only this topic (default: all)")
	cmd.Flags().IntVar(&s.partitions, "partitions", 0, "partition count of topics whose metadata is lost (default: up to the highest partition found)")
	if err := cmd.MarkFlagRequired("out"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

// printf prints a line of the report. A report that cannot be printed must not stop a salvage: the manifest has the losses too.
func (s *salvager) printf(format string, args ...any) { _, _ = fmt.Fprintf(s.report, format, args...) }

func (s *salvager) warn(err error) { s.printf("warning: %v\n", err) }

// lose reports something that the exports lack.
func (s *salvager) lose(format string, args ...any) {
	s.lost = true
	s.printf(format+"\n", args...)
}

func (s *salvager) run(ctx context.Context, dir string) error {
	if s.partitions < 0 || s.partitions > protocol.MaxPartitions {
		return fmt.Errorf("--partitions must be from 1 to %d", protocol.MaxPartitions)
	}
	source, err := salvage.Open(dir, s.warn)
	if err != nil {
		return err
	}
	return errors.Join(s.copySource(ctx, source, dir), source.Close())
}

func (s *salvager) copySource(ctx context.Context, source *salvage.Source, name string) error {
	if within(s.out, source.Root) {
		return fmt.Errorf("--out %s is inside %s, which must stay unchanged: choose another directory", s.out, source.Root)
	}
	if s.tail, s.hasAllGroups = source.Tail, true; !s.tail { // the positions of consumers do not fit a part of a topic
		s.groups, s.hasAllGroups = source.GroupOffsets()
	}
	var errs []error
	for _, t := range source.Topics {
		if !t.Internal() && (s.topic == "" || s.topic == t.Name) {
			errs = append(errs, s.copyTopic(ctx, source, t))
		}
	}
	if len(errs) == 0 {
		return fmt.Errorf("%s holds no partition of %s", name, cmp.Or(s.topic, "any topic that can be exported"))
	}
	if !s.tail && source.HasSessions() {
		s.lose("warning: exports do not include MQTT sessions, so their clients must subscribe again, and miss their backlog")
	}
	if err := errors.Join(errs...); err != nil || !s.lost {
		return err
	}
	return errLosses
}

// within reports whether path, which need not exist, is root or lies below it.
func within(path, root string) bool {
	rootInfo, err := os.Stat(root)
	path, absErr := filepath.Abs(path)
	for ; err == nil && absErr == nil && path != filepath.Dir(path); path = filepath.Dir(path) {
		if real, err := filepath.EvalSymlinks(path); err == nil {
			path = real
		}
		if info, err := os.Stat(path); err == nil && os.SameFile(info, rootInfo) {
			return true
		}
	}
	return false
}

func (s *salvager) copyTopic(ctx context.Context, source *salvage.Source, t *salvage.Topic) error {
	dir := filepath.Join(s.out, t.Name)
	b, err := archive.NewBuilder(dir, source.Cluster, archive.Shape{
		Name: t.Name, ID: t.ID, Partitions: cmp.Or(t.Partitions, s.partitions), Replicas: cmp.Or(t.Replication, 1),
		Retention:      time.Duration(t.Config.RetentionMillis) * time.Millisecond,
		RetentionBytes: t.Config.RetentionBytes, SegmentBytes: t.Config.SegmentBytes, Compacted: t.Config.Compacted,
		CompactionLag:      time.Duration(t.Config.CompactionLagMillis) * time.Millisecond,
		TombstoneRetention: time.Duration(t.Config.TombstoneMillis) * time.Millisecond,
		Partitioner:        t.Config.Partitioner, LogAppendTime: t.Config.LogAppendTime, MaxKafkaBatchBytes: t.Config.MaxKafkaBatchBytes,
		QueueRetention: t.Config.QueueRetention, LogCompaction: t.Config.LogCompaction, KafkaSettings: t.Config.KafkaSettings,
		SegmentAge: time.Duration(t.Config.SegmentMillis) * time.Millisecond, StrictPartitioning: t.Config.StrictPartitioning,
		DefaultPartitioner: t.Config.DefaultPartitioner, DefaultReplicas: t.Config.DefaultReplicas,
	})
	if err != nil {
		return err
	}
	s.printf("topic %s:\n", t.Name)
	guessed := t.Partitions == 0 && len(b.Manifest.Partitions) == 0
	if len(b.Manifest.Partitions) == 0 { // an existing export has the groups of all partitions, or says that it lacks them
		b.Manifest.GroupsLost = !s.hasAllGroups
	}
	for _, r := range t.Replicas {
		b.Manifest.Partitions = slices.DeleteFunc(b.Manifest.Partitions, func(p archive.Partition) bool {
			return s.tail && p.Partition == r.Partition && p.Salvaged != nil && p.Start == r.Start() && r.Exceeds(p.Salvaged.Epoch, p.End)
		})
		if b.Has(r.Partition) {
			s.printf("partition %d: %s is skipped, because the export already has this partition\n", r.Partition, r.Dir)
		} else if err := s.copyReplica(ctx, b, source.Broker, r); err != nil {
			return fmt.Errorf("salvage %s: %w", r.Dir, err)
		}
	}
	m := b.Manifest
	for _, loss := range m.Losses() {
		s.lose("%s", loss)
	}
	if guessed {
		s.printf("warning: the settings of %s are lost, so the export assumes %s, 1 replica and no retention limit; see --partitions\n",
			t.Name, phrase.Plural(m.Topic.Partitions, "partition"))
	}
	s.printf("%s holds %s in %d of %s\n", dir, phrase.Plural(int(m.Records()), "record"), len(m.Partitions), phrase.Plural(m.Topic.Partitions, "partition"))
	if !s.tail && (guessed || len(m.Partitions) < m.Topic.Partitions) {
		s.lose("warning: other brokers may hold more partitions of %s. Save them before you delete the topic (see docs/recovery.md)", t.Name)
	}
	return nil
}

func (s *salvager) copyReplica(ctx context.Context, b *archive.Builder, broker protocol.BrokerID, r *salvage.Replica) error {
	var res salvage.Result
	p, err := b.AddFrom(r.Partition, r.Start(), func(add func(*batch.Header, []byte) error) (e archive.Extent, err error) {
		res, err = r.Read(func(h *batch.Header, bytes []byte) error { return cmp.Or(ctx.Err(), add(h, bytes)) })
		b.Manifest.Topic.Compacted = b.Manifest.Topic.Compacted || res.Compacted // the metadata may be lost
		e = s.extentOf(&res, &b.Manifest.Topic)
		e.Salvaged = &archive.Salvage{Broker: broker, Epoch: res.Epoch, Directory: r.Dir, EndKnown: res.EndKnown}
		return e, err
	})
	if err != nil {
		return err
	}
	s.printf("partition %d: %s from offset %d on and %s, from %s\n", p.Partition, phrase.Plural(int(p.Records), "record"), p.Start,
		phrase.Plural(len(res.Cursors), "cursor"), r.Dir)
	if res.Cursors == nil && p.Start > 0 && !s.tail {
		s.printf("partition %d: offsets below %d are missing, unless retention had removed them\n", p.Partition, p.Start)
	}
	if res.Uncommitted > 0 {
		s.printf("partition %d: the copy ends with %s that may not have been acknowledged\n", p.Partition, phrase.Plural(int(res.Uncommitted), "record"))
	}
	return nil
}

// extentOf returns what an export keeps of a replica besides its records.
func (s *salvager) extentOf(res *salvage.Result, topic *archive.Shape) archive.Extent {
	e := archive.Extent{
		Start: res.Start, End: res.End, Skipped: res.Skipped, Snapshots: res.Snapshots, Omitted: res.Losses,
		Cursors: res.Cursors, Policies: map[string]archive.Policy{},
	}
	ms := func(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
	for name, p := range res.Policies {
		e.Policies[name] = archive.Policy{
			Lease: ms(p.LeaseMillis), Ordered: p.Ordered, MaxAttempts: int(p.MaxAttempts), MinDelay: ms(p.MinDelayMillis),
			MaxDelay: ms(p.MaxDelayMillis), DeadLetterTopic: p.DeadLetterTo, KeyPattern: p.KeyPattern, Author: p.Author,
		}
	}
	for _, o := range s.groups[topic.ID] {
		e.Groups = append(e.Groups, archive.GroupOffset{
			Group: o.Group, Partition: o.Partition, Offset: o.Offset, Metadata: o.Metadata,
		})
	}
	delete(s.groups, topic.ID) // the first replica brings those of all partitions
	return e
}
