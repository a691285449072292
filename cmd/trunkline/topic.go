package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/bytesize"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

func topicCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "topic",
		Short: "Create, show, alter, delete, export and import topics",
		Example: `  trunkline topic create calls --partitions 8 --replicas 3 --retention 24h
  trunkline topic create prices --compacted
  trunkline topic list
  trunkline topic describe calls --json
  trunkline topic alter calls --partitions 16
  trunkline topic delete calls`,
	}
	cmd.AddCommand(topicCreate(contextFile), topicList(contextFile),
		complete(topicDescribe(contextFile), contextFile, listTopics), complete(topicAlter(contextFile), contextFile, listTopics), complete(topicDelete(contextFile), contextFile, listTopics),
		complete(topicExport(contextFile), contextFile, listTopics), topicImport(contextFile), topicVerify(),
		complete(topicResume(contextFile), contextFile, listTopics))
	return cmd
}

// topicFlags are the settings that create and alter share.
type topicFlags struct {
	retention      time.Duration
	retentionBytes string
	segmentBytes   string
	compactionLag  time.Duration
	tombstones     time.Duration
	logAppendTime  bool
	queueRetention bool
	logCompaction  bool
	segmentAge     time.Duration
	strict         bool
}

func (f *topicFlags) add(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&f.retention, "retention", 0, "remove segments whose records are all older than this, like 12h or 7d; in a bucket, the default time to live of keys (0: keep)")
	cmd.Flags().StringVar(&f.retentionBytes, "retention-bytes", "0", "remove the oldest segments when a partition exceeds this size; a bucket or a topic with queue retention refuses to grow instead (0: keep)")
	cmd.Flags().BoolVar(&f.queueRetention, "queue-retention", false, "keep each record until every subscription is done with it, and then remove it; this replaces --retention")
	cmd.Flags().StringVar(&f.segmentBytes, "segment-bytes", "0", "size of a segment file; retention removes whole segments (0: the broker's default)")
	cmd.Flags().DurationVar(&f.compactionLag, "compaction-lag", 0, "how long a compacted topic keeps superseded records (default 1m; none with --log-compaction)")
	cmd.Flags().DurationVar(&f.tombstones, "tombstone-retention", 0, "how long a compacted topic remembers that a key was deleted (default 24h)")
	cmd.Flags().BoolVar(&f.logAppendTime, "log-append-time", false, "replace the timestamp of each published record with the time of its arrival at the broker")
	cmd.Flags().BoolVar(&f.logCompaction, "log-compaction", false, "compact by Kafka's rules; unlike --compacted, it can be turned on and off, and the topic can get more partitions")
	cmd.Flags().BoolVar(&f.strict, "strict-partitioning", false, "make a bucket refuse a key in any partition but the one that its partitioner selects (default: on in a new bucket)")
	cmd.Flags().DurationVar(&f.segmentAge, "segment-age", 0, "close a segment at this age although it is not full (0: the default)")
}

func (f *topicFlags) parse() (client.TopicConfig, error) {
	if f.retention < 0 {
		return client.TopicConfig{}, fmt.Errorf("--retention %v is negative", f.retention)
	}
	size, err := bytesize.Parse(f.retentionBytes)
	if err != nil {
		return client.TopicConfig{}, fmt.Errorf("--retention-bytes: %w", err)
	}
	segment, err := bytesize.Parse(f.segmentBytes)
	if err != nil {
		return client.TopicConfig{}, fmt.Errorf("--segment-bytes: %w", err)
	}
	return client.TopicConfig{
		Retention: f.retention, RetentionBytes: uint64(size), SegmentBytes: uint64(segment),
		CompactionLag: f.compactionLag, TombstoneRetention: f.tombstones, LogAppendTime: f.logAppendTime,
		QueueRetention: f.queueRetention, LogCompaction: f.logCompaction, SegmentAge: f.segmentAge, StrictPartitioning: f.strict,
	}, nil
}

// partitionerFlag is a partitioner given by its name.
type partitionerFlag struct{ protocol.Partitioner }

func (*partitionerFlag) Type() string { return "name" }

func (f *partitionerFlag) Set(name string) error {
	for p := protocol.PartitionerFNV1a; p.Known(); p++ {
		if p.String() == name {
			f.Partitioner = p
			return nil
		}
	}
	return errors.New("the partitioners are fnv1a and murmur2")
}

func topicCreate(contextFile *string) *cobra.Command {
	var compacted bool
	var partitioner partitionerFlag
	var flags topicFlags
	var cmd *cobra.Command
	create := func(a *client.Admin, ctx context.Context, name string, spec client.TopicSpec) (*client.Topic, error) {
		spec.ExplicitPartitioner = cmd.Flags().Changed("partitioner")
		spec.NoStrictPartitioning = cmd.Flags().Changed("strict-partitioning") && !spec.StrictPartitioning
		return a.CreateTopic(ctx, name, spec)
	}
	cmd = createCommand(contextFile, create, func() (client.TopicConfig, error) {
		config, err := flags.parse()
		config.Compacted, config.Partitioner = compacted || config.LogCompaction, partitioner.Partitioner
		if err == nil && !config.Compacted && (flags.compactionLag != 0 || flags.tombstones != 0) {
			err = errors.New("--compaction-lag and --tombstone-retention need --compacted or --log-compaction")
		}
		return config, err
	})
	cmd.Use, cmd.Short = "create NAME", "Create a topic"
	cmd.Flags().BoolVar(&compacted, "compacted", false, "keep the latest record of each key; neither this nor the number of partitions can be changed later")
	cmd.Flags().Var(&partitioner, "partitioner", "how producers map keys to partitions: murmur2 as in Kafka's Java client, or fnv1a; it cannot be changed later")
	cmd.Flags().Lookup("partitioner").DefValue = protocol.PartitionerMurmur2.String()
	flags.add(cmd)
	return cmd
}

// createFunc has the signature of [client.Admin.CreateTopic].
type createFunc func(*client.Admin, context.Context, string, client.TopicSpec) (*client.Topic, error)

// createCommand returns a command, without its name and help, that creates a topic with the given settings.
func createCommand(contextFile *string, create createFunc, settings func() (client.TopicConfig, error)) *cobra.Command {
	var partitions, replicas int
	cmd := &cobra.Command{
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			config, err := settings()
			if err != nil {
				return err
			}
			return withBoundedClient(cmd.Context(), *contextFile, func(ctx context.Context, c *client.Client) error {
				chosen := cmd.Flags().Changed("replicas")
				if partitions < 1 || chosen && replicas < 1 {
					return errors.New("a topic needs at least 1 partition and 1 replica")
				}
				t, err := create(c.Admin(), ctx, args[0], client.TopicSpec{Partitions: partitions, Replicas: replicas, TopicConfig: config})
				if err != nil {
					return unlessExists(cmd, args[0], err, client.ErrTopicExists)
				}
				err = printResult(cmd.OutOrStdout(), fields{"name": t.Name, "created": true, "partitions": len(t.Partitions), "replicas": t.Replicas},
					"created %s: %s, %s of each", t.Name, phrase.Plural(len(t.Partitions), "partition"), phrase.Plural(t.Replicas, "replica"))
				warnOfTwoReplicas(cmd, t)
				return err
			})
		},
	}
	cmd.Flags().IntVar(&partitions, "partitions", 1, "number of partitions")
	cmd.Flags().IntVar(&replicas, "replicas", 0, "replicas of each partition, on distinct brokers (default: 3, as soon as there are as many brokers)")
	return withIfNotExists(cmd)
}

// withIfNotExists gives a command the flag that unlessExists applies.
func withIfNotExists(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().Bool("if-not-exists", false, "succeed if the name exists already, whatever its settings are")
	return cmd
}

// unlessExists returns the error of a creation, unless it is exists and --if-not-exists was given.
func unlessExists(cmd *cobra.Command, name string, err, exists error) error {
	if on, _ := cmd.Flags().GetBool("if-not-exists"); on && errors.Is(err, exists) {
		return printResult(cmd.OutOrStdout(), fields{"name": name, "created": false}, "%s exists already", name)
	}
	return err
}

func warnOfTwoReplicas(cmd *cobra.Command, t *client.Topic) {
	switch {
	case t.Replicas != 2:
	case t.DefaultReplicas:
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the cluster has only 2 brokers, so %s is unavailable if either stops: add a third\n", t.Name)
	default:
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: two replicas tolerate no failure, because every write needs both, so %s is unavailable "+
			"if either broker stops. Run trunkline topic alter %[1]s --replicas 3\n", t.Name)
	}
}

func topicAlter(contextFile *string) *cobra.Command {
	var partitions, replicas int
	var kafkaSettings []string
	var flags topicFlags
	cmd := &cobra.Command{
		Use: "alter NAME", Short: "Add partitions, change the number of replicas, retention or compaction", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			config, err := flags.parse()
			if err != nil {
				return err
			}
			change := client.TopicChange{KafkaSettings: strings.Join(kafkaSettings, " ")}
			for flag, set := range map[string]func(){
				"partitions":          func() { change.Partitions = &partitions },
				"replicas":            func() { change.Replicas = &replicas },
				"retention":           func() { change.Retention = &config.Retention },
				"retention-bytes":     func() { change.RetentionBytes = &config.RetentionBytes },
				"segment-bytes":       func() { change.SegmentBytes = &config.SegmentBytes },
				"compaction-lag":      func() { change.CompactionLag = &config.CompactionLag },
				"tombstone-retention": func() { change.TombstoneRetention = &config.TombstoneRetention },
				"queue-retention":     func() { change.QueueRetention = &config.QueueRetention },
				"log-append-time":     func() { change.LogAppendTime = &config.LogAppendTime },
				"log-compaction":      func() { change.LogCompaction = &config.LogCompaction },
				"segment-age":         func() { change.SegmentAge = &config.SegmentAge },
				"strict-partitioning": func() { change.StrictPartitioning = &config.StrictPartitioning },
			} {
				if cmd.Flags().Changed(flag) {
					set()
				}
			}
			if change == (client.TopicChange{}) {
				return fmt.Errorf("nothing to alter: give --partitions, --replicas, --retention, --retention-bytes, --segment-bytes, " +
					"--queue-retention, --compaction-lag, --tombstone-retention, --log-append-time, --log-compaction, --strict-partitioning, " +
					"--segment-age or --kafka-setting")
			}
			return withAdmin(cmd.Context(), *contextFile, func(ctx context.Context, a *client.Admin) error {
				before, err := partitionsOf(ctx, a, args[0])
				if err != nil {
					return err
				}
				t, err := a.AlterTopic(ctx, args[0], change)
				if err != nil {
					return err
				}
				if len(t.Partitions) > before {
					fmt.Fprintln(cmd.ErrOrStderr(), "keys have moved to other partitions: newer records of a key may be received before older ones until those are consumed")
				}
				if change.Retention != nil {
					reportUnreachedKeys(ctx, cmd.ErrOrStderr(), a, t)
				}
				if change.Replicas != nil {
					warnOfTwoReplicas(cmd, t)
				}
				return printResult(cmd.OutOrStdout(), fields{"name": t.Name, "partitions": len(t.Partitions), "replicas": t.Replicas}, "%s", altered(t))
			})
		},
	}
	cmd.Flags().IntVar(&partitions, "partitions", 0, "new number of partitions, which can only increase; keys move, so their newer records may overtake older ones")
	cmd.Flags().IntVar(&replicas, "replicas", 0, "new number of replicas per partition; they are added or removed one by one (see 'trunkline cluster plan')")
	cmd.Flags().StringArrayVar(&kafkaSettings, "kafka-setting", nil, "set a key of Kafka's topic configuration, like compression.type=lz4, or reset it by giving only its name; may be repeated")
	flags.add(cmd)
	return cmd
}

// partitionsOf returns how many partitions a topic has, 0 if there is none.
func partitionsOf(ctx context.Context, a *client.Admin, topic string) (int, error) {
	topics, err := a.ListTopics(ctx)
	if i := slices.IndexFunc(topics, func(t client.Topic) bool { return t.Name == topic }); i >= 0 {
		return len(topics[i].Partitions), err
	}
	return 0, err
}

// altered says what a topic is now, and whether its replicas are not what it wants yet.
func altered(t *client.Topic) string {
	text := fmt.Sprintf("altered %s: %s, %s of each\n", t.Name, phrase.Plural(len(t.Partitions), "partition"), phrase.Plural(t.Replicas, "replica"))
	for _, p := range t.Partitions {
		if len(p.Replicas) != t.Replicas {
			return text + "replicas are added or removed one by one, without downtime: `trunkline cluster plan` shows the progress\n"
		}
	}
	return text
}

func topicList(contextFile *string) *cobra.Command {
	var internal bool
	cmd := withJSON(&cobra.Command{
		Use: "list", Short: "List topics", Args: cobra.NoArgs,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			topics, err := a.ListTopics(ctx)
			if err != nil {
				return err
			}
			rows := xslices.Map(slices.DeleteFunc(topics, func(t client.Topic) bool { return t.Internal() && !internal }), newTopicRow)
			head := "TOPIC\tPARTITIONS\tREPLICAS\tRETENTION\tRETENTION BYTES"
			anyCompacted := slices.ContainsFunc(rows, func(r topicRow) bool { return r.Compacted })
			if anyCompacted {
				head += "\tCOMPACTED"
			}
			return list(cmd, head, rows, func(r topicRow) string {
				if r.QueueRetention {
					r.Retention = "queue"
				}
				row := fmt.Sprintf("%s\t%d\t%d\t%s\t%d", r.Name, r.Partitions, r.Replicas, r.Retention, r.RetentionBytes)
				if anyCompacted {
					row += fmt.Sprintf("\t%t", r.Compacted)
				}
				return row
			})
		}),
	})
	cmd.Flags().BoolVar(&internal, "internal", false, "also list the topic in which brokers store Kafka consumer groups")
	return cmd
}

type topicRow struct {
	ID             uint64 `json:"id"`
	Name           string `json:"name"`
	Partitions     int    `json:"partitions"`
	Replicas       int    `json:"replicas"` // wanted of each partition
	Retention      string `json:"retention"`
	RetentionMS    int64  `json:"retention_ms"`
	RetentionBytes uint64 `json:"retention_bytes"`
	QueueRetention bool   `json:"queue_retention,omitempty"`
	compaction
}

// compaction holds the settings of a compacted topic. It is empty for an ordinary one.
type compaction struct {
	Compacted          bool   `json:"compacted,omitempty"`
	CompactionLag      string `json:"compaction_lag,omitempty"`
	TombstoneRetention string `json:"tombstone_retention,omitempty"`
}

func newCompaction(c client.TopicConfig) compaction {
	if !c.Compacted {
		return compaction{}
	}
	return compaction{true, c.CompactionLag.String(), c.TombstoneRetention.String()}
}

// printCompaction prints the keys and settings of a compacted topic, and nothing for an ordinary one.
func printCompaction(w io.Writer, t *client.TopicDescription) error {
	c := newCompaction(t.Config)
	if !c.Compacted {
		return nil
	}
	var keys, size uint64
	for _, p := range t.Partitions {
		keys, size = keys+p.Keys, size+p.KeyBytes
	}
	text := fmt.Sprintf("\nThe topic is compacted, and has %s with %s.\nIt keeps superseded records for %s, and tombstones for %s.\n",
		phrase.Plural(int(keys), "key"), phrase.Size(size), c.CompactionLag, c.TombstoneRetention)
	if t.Config.StrictPartitioning {
		text += "It has strict partitioning: each key is accepted only in the partition that the partitioner selects.\n"
	}
	if t.Config.Retention != 0 && !t.Config.LogCompaction {
		text += fmt.Sprintf("Keys expire after %v by default.\n", t.Config.Retention)
	}
	if t.Config.RetentionBytes != 0 && !t.Config.LogCompaction {
		text += fmt.Sprintf("A partition refuses to grow beyond %s.\n", phrase.Size(t.Config.RetentionBytes))
	}
	_, err := io.WriteString(w, text)
	return err
}

// printQueueRetention prints what queue retention means for a topic that has it.
func printQueueRetention(w io.Writer, c client.TopicConfig) error {
	if !c.QueueRetention {
		return nil
	}
	text := "\nThe topic has queue retention: it keeps each record until every subscription is done with it.\n"
	if c.RetentionBytes != 0 {
		text += fmt.Sprintf("A partition refuses publishes at %s.\n", phrase.Size(c.RetentionBytes))
	}
	_, err := io.WriteString(w, text)
	return err
}

// addKafkaSettings adds the settings that exist for Kafka's sake to a topic's JSON, unless they have their defaults.
func addKafkaSettings(all map[string]any, c client.TopicConfig) {
	if c.Partitioner != protocol.PartitionerFNV1a {
		all["partitioner"] = c.Partitioner.String()
	}
	if c.LogAppendTime {
		all["log_append_time"] = true
	}
	if c.MaxKafkaBatchBytes != 0 {
		all["max_kafka_batch_bytes"] = c.MaxKafkaBatchBytes
	}
	if c.LogCompaction {
		all["log_compaction"] = true
	}
	if c.SegmentAge != 0 {
		all["segment_age"] = c.SegmentAge.String()
	}
	if c.KafkaSettings != "" {
		all["kafka_settings"] = strings.Fields(c.KafkaSettings)
	}
}

// printKafkaSettings prints the same settings as text.
func printKafkaSettings(w io.Writer, c client.TopicConfig) error {
	text := ""
	if !c.DefaultPartitioner {
		text += fmt.Sprintf("Producers map keys to partitions with %v.\n", c.Partitioner)
	}
	if c.LogAppendTime {
		text += "The broker sets the timestamps of records (LogAppendTime).\n"
	}
	if c.MaxKafkaBatchBytes != 0 {
		text += fmt.Sprintf("A batch from a Kafka producer may have at most %s.\n", phrase.Size(c.MaxKafkaBatchBytes))
	}
	if c.LogCompaction {
		text += "Compaction follows Kafka's rules, and retention removes the oldest records.\n"
	}
	if c.SegmentAge != 0 {
		text += fmt.Sprintf("A segment is closed after %v.\n", c.SegmentAge)
	}
	if c.KafkaSettings != "" {
		text += fmt.Sprintf("Kafka settings: %s\n", c.KafkaSettings)
	}
	if text == "" {
		return nil
	}
	_, err := io.WriteString(w, "\n"+text)
	return err
}

func newTopicRow(t client.Topic) topicRow {
	return topicRow{
		ID: uint64(t.ID), Name: t.Name, Partitions: len(t.Partitions), Replicas: t.Replicas,
		Retention: t.Config.Retention.String(), RetentionBytes: t.Config.RetentionBytes, compaction: newCompaction(t.Config),
		QueueRetention: t.Config.QueueRetention, RetentionMS: t.Config.Retention.Milliseconds(),
	}
}

type replicaRow struct {
	Broker  uint64 `json:"broker"`
	Start   uint64 `json:"start"`
	Next    uint64 `json:"next"`
	Bytes   uint64 `json:"bytes"`
	Applied uint64 `json:"applied"`
	Error   string `json:"error,omitempty"`
}

type partitionRow struct {
	Partition int          `json:"partition"`
	Leader    uint64       `json:"leader"`
	Epoch     uint64       `json:"epoch"`
	Replicas  []uint64     `json:"replicas"`
	Start     uint64       `json:"start"`
	Next      uint64       `json:"next"`
	Bytes     uint64       `json:"bytes"`
	Keys      uint64       `json:"keys,omitempty"`
	KeyBytes  uint64       `json:"key_bytes,omitempty"`
	States    []replicaRow `json:"states"`
	Gaps      []gapRow     `json:"gaps,omitempty"`
}

func topicDescribe(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "describe NAME", Short: "Show leaders, replicas, offsets and subscriptions of a topic", Args: cobra.ExactArgs(1),
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) (err error) {
			t, err := describeAfterElection(ctx, a.DescribeTopic, args[0])
			if err != nil {
				return err
			}
			rows := xslices.Map(t.Partitions, newPartitionRow)
			missing := map[protocol.Partition]string{}
			for _, p := range t.Partitions {
				if why := leaderlessReason(p); why != "" {
					missing[p.Partition] = why
				}
			}
			groups := newGroupLags(ctx, a, args[0])
			lags, err := groups.withSubscriptions(ctx, args[0])
			if len(missing) == 0 && err != nil {
				return err
			}
			defer func() { err = errors.Join(err, groups.missing()) }()
			subscriptions := xslices.Map(lags, func(l client.SubscriptionLag) subscriptionRow { return newSubscriptionRow(t.Name, l) })
			if len(missing) > 0 {
				defer func() {
					err = errors.Join(err, fmt.Errorf("offsets are unknown or incomplete: %s", joinReasons(missing)))
				}()
			}
			if wantsJSON(cmd) {
				all := map[string]any{"id": t.ID, "name": t.Name, "retention": t.Config.Retention.String(), "retention_ms": t.Config.Retention.Milliseconds(),
					"retention_bytes": t.Config.RetentionBytes, "partitions": rows, "subscriptions": subscriptions}
				if c := newCompaction(t.Config); c.Compacted {
					all["compacted"], all["compaction_lag"], all["tombstone_retention"] = true, c.CompactionLag, c.TombstoneRetention
				}
				if t.Config.QueueRetention {
					all["queue_retention"] = true
				}
				if t.Config.StrictPartitioning {
					all["strict_partitioning"] = true
				}
				if holdOf(t).Held() {
					all["held"] = true
				}
				addKafkaSettings(all, t.Config)
				return printJSON(cmd.OutOrStdout(), all)
			}
			err = table(cmd.OutOrStdout(), "PARTITION\tLEADER\tEPOCH\tREPLICAS\tSTART\tNEXT\tBYTES", rows, func(r partitionRow) string {
				if !r.known() {
					return fmt.Sprintf("%d\t-\t%d\t%v\t?\t?\t?", r.Partition, r.Epoch, r.Replicas)
				}
				return fmt.Sprintf("%d\t%s\t%d\t%v\t%d\t%d\t%d", r.Partition, orNone(r.Leader), r.Epoch, r.Replicas, r.Start, r.Next, r.Bytes)
			})
			return errors.Join(err, printHold(cmd.OutOrStdout(), t), printCompaction(cmd.OutOrStdout(), t), printQueueRetention(cmd.OutOrStdout(), t.Config),
				printKafkaSettings(cmd.OutOrStdout(), t.Config), printGaps(cmd.OutOrStdout(), rows), printSlowestSubscriptions(cmd.OutOrStdout(), subscriptions))
		}),
	})
}

// firstElectionTimeout is how long describe waits for partitions that have never had a leader.
const firstElectionTimeout = 5 * time.Second

// describeAfterElection gives a topic that was just created the moment that its first elections take: that is no fault to report.
func describeAfterElection(ctx context.Context, describe func(context.Context, string) (*client.TopicDescription, error), name string) (*client.TopicDescription, error) {
	neverLed := func(p client.PartitionDescription) bool {
		return p.Epoch == 0 && !slices.ContainsFunc(p.States, func(s client.ReplicaState) bool { return s.Epoch > 0 || s.Leading })
	}
	for end := time.Now().Add(firstElectionTimeout); ; {
		t, err := describe(ctx, name)
		if err != nil || !slices.ContainsFunc(t.Partitions, neverLed) || time.Now().After(end) || !wait.For(ctx, 50*time.Millisecond) {
			return t, err
		}
	}
}

// known reports whether any replica said what it holds.
func (r partitionRow) known() bool {
	return slices.ContainsFunc(r.States, func(s replicaRow) bool { return s.Error == "" })
}

func newPartitionRow(p client.PartitionDescription) partitionRow {
	r := partitionRow{Partition: int(p.Partition), Leader: uint64(p.Leader), Epoch: uint64(p.Epoch),
		Start: uint64(p.Start), Next: uint64(p.Next), Bytes: p.Bytes, Keys: p.Keys, KeyBytes: p.KeyBytes, Gaps: xslices.Map(p.Gaps, newGapRow)}
	for _, b := range p.Replicas {
		r.Replicas = append(r.Replicas, uint64(b))
	}
	for _, s := range p.States {
		row := replicaRow{Broker: uint64(s.Broker), Start: uint64(s.Start), Next: uint64(s.Next), Bytes: s.Bytes, Applied: s.Applied}
		if s.Err != nil {
			row.Error = s.Err.Error()
		}
		r.States = append(r.States, row)
	}
	return r
}
