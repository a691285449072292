package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ImportOptions configures [Import].
type ImportOptions struct {
	Topic          string             // defaults to the original name
	Replicas       int                // replication factor if the topic is created; 0 keeps the original
	Compression    client.Compression // of the stored batches, which is zstd unless this is client.NoCompression
	BytesPerSecond int                // rate limit for the batches of all partitions; 0 means none
	// Subscriptions also creates the subscriptions and consumer groups, after their acknowledged records.
	Subscriptions bool
	Cursors       string // optional BackupCluster file that supplies cursors the export lacks
	// Hold says whether the topic stays held until [client.Admin.ResumeTopic]. By default it does if it gets another
	// name, or if the export has work queues.
	Hold *bool
	// Issued has, for the partitions of which that is known, an offset above all that the original has ever issued.
	// The copy continues there. The package documentation says where other partitions continue.
	Issued map[protocol.Partition]protocol.Offset
	// NoGap asserts that nothing was written to the original after the export, so the copy continues at its end.
	NoGap bool
	// Warnings, if non-nil, receives one line for each warning, including the export's [Manifest.Losses].
	Warnings io.Writer
	// AllowRenamedHeaders lets the import proceed even if brokers will rename headers that name topics for which the
	// importer lacks permission.
	AllowRenamedHeaders bool
	// AllowRedelivery lets the import create a shared subscription of which it knows only the cursor, although later
	// messages have expired and ask for receipts. Those receipts are false if the messages were finished.
	AllowRedelivery bool
}

func (o *ImportOptions) placesCursors() bool { return o.Subscriptions || o.Cursors != "" }

func (o *ImportOptions) warn(format string, args ...any) { warn(o.Warnings, format, args...) }

func warn(w io.Writer, format string, args ...any) {
	if w != nil {
		_, _ = fmt.Fprintf(w, "warning: "+format+"\n", args...) // a lost warning stops nothing
	}
}

// Imported is the result of [Import].
type Imported struct {
	Topic     string
	Created   bool
	Records   uint64 // records in the export, all of which are now in the topic
	Before    uint64 // how many of them an earlier run had imported
	Cursors   int    // cursors that were created or moved
	Compacted bool   // the export is of a compacted topic
	// GroupOffsets is the number of offsets that were committed for Kafka consumer groups.
	GroupOffsets int
	// Moved reports that some records could not keep their offsets, because the cluster has been recovered.
	Moved bool
	// Held reports that the topic waits for [client.Admin.ResumeTopic].
	Held bool
}

// Import copies the records of a complete export, with their offsets, into empty partitions of a topic of the same
// shape, and creates the topic if necessary. It waits for partitions without a leader until ctx is done. The package
// documentation covers interrupted and repeated imports.
func Import(ctx context.Context, c *client.Client, dir string, o ImportOptions) (*Imported, error) {
	m, err := Verify(dir)
	if err != nil {
		return nil, fmt.Errorf("import: nothing was written: %w", err)
	}
	if o.Cursors != "" {
		if err := m.addCursors(o.Cursors); err != nil {
			return nil, fmt.Errorf("import: nothing was written: %w", err)
		}
	}
	for _, loss := range m.Losses() {
		o.warn("%s", loss)
	}
	o.Topic = cmp.Or(o.Topic, m.Topic.Name)
	in := &importer{c: c, admin: c.Admin(), m: m, dir: dir, o: o, limit: newLimiter(o.BytesPerSecond)}
	in.result = Imported{Topic: o.Topic, Records: m.Records(), Compacted: m.Topic.Compacted}
	for i := range m.Partitions {
		in.targets = append(in.targets, &target{Partition: &m.Partitions[i]})
	}
	if err := in.check(ctx); err != nil {
		return nil, fmt.Errorf("import %s into topic %q: nothing was written: %w", dir, o.Topic, err)
	}
	if err := in.run(ctx); err != nil {
		return nil, fmt.Errorf("import %s into topic %q: %w", dir, o.Topic, err)
	}
	return &in.result, nil
}

// importer is one run of [Import].
type importer struct {
	c     *client.Client
	admin *client.Admin
	m     *Manifest
	dir   string
	o     ImportOptions
	limit *rate.Limiter

	topic   *client.Topic // nil until it exists
	targets []*target
	queues  map[string]*queueImport // the shared subscriptions that are to be created
	result  Imported
}

// holds reports whether the topic is to stay held. Only a topic that replaces its original may act at once, and only
// if it has no jobs that the original may have finished since.
func (in *importer) holds() bool {
	if in.o.Hold != nil {
		return *in.o.Hold
	}
	return in.o.Topic != in.m.Topic.Name || len(in.m.policies()) > 0
}

// run makes the changes, each of which is safe to repeat.
func (in *importer) run(ctx context.Context) error {
	if in.topic == nil {
		if err := in.create(ctx); err != nil {
			return err
		}
	}
	if err := in.chooseOffsets(ctx); err != nil {
		return err
	}
	// These two steps precede the hold of an existing topic, because only they can tell whether they are possible.
	var guard sizeGuard
	if err := in.placeGroups(ctx); err != nil {
		return fmt.Errorf("no record was written: %w", err)
	}
	if err := guard.raise(ctx, in); err != nil {
		return fmt.Errorf("no record was written: %w", err)
	}
	if err := in.stepAll(ctx, wire.RestoreBegin); err != nil {
		return err
	}
	if err := in.chooseOffsets(ctx); err != nil { // A partition that had never run has got its gap only now.
		return err
	}
	if err := in.each(ctx, in.copyPartition); err != nil {
		return explainFull(err, in.topic)
	}
	if err := guard.finish(ctx, in); err != nil {
		return err
	}
	// A Kafka consumer that has started meanwhile has found its offset beyond the end, and may have committed another.
	if err := errors.Join(in.placeCursors(ctx), in.placeGroups(ctx)); err != nil {
		return fmt.Errorf("the records are imported, but some subscriptions are not; fix the cause and repeat the import: %w", err)
	}
	return in.end(ctx)
}

// create creates the topic, and holds it at once, so that applications which wait for its name cannot write to it.
func (in *importer) create(ctx context.Context) (err error) {
	want := in.shape()
	in.topic, err = in.admin.CreateTopic(ctx, want.Name, want.spec())
	if err != nil {
		return err
	}
	in.result.Created = true
	return in.stepAll(ctx, wire.RestoreBegin)
}

func (in *importer) shape() Shape {
	want := in.m.Topic
	want.Name = in.o.Topic
	want.chooseReplicas(in.o.Replicas)
	return want
}

func (in *importer) end(ctx context.Context) error {
	err := in.stepAll(ctx, wire.RestoreEnd)
	if err == nil && !in.holds() {
		err = in.stepAll(ctx, wire.RestoreResume)
	}
	for _, t := range in.targets {
		in.result.Before += t.before
		in.result.Held = in.result.Held || t.at.Phase.Held()
	}
	if err == nil && !in.o.placesCursors() && len(in.m.policies()) > 0 {
		in.o.warn("workers would get the finished messages of %s again: repeat the import with --subscriptions first", in.o.Topic)
	}
	return err
}

// each calls do for the exported partitions, several at a time.
func (in *importer) each(ctx context.Context, do func(context.Context, *target) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for _, t := range in.targets {
		group.Go(func() error { return do(ctx, t) })
	}
	return group.Wait()
}

func (in *importer) stepAll(ctx context.Context, action wire.ImportAction) error {
	return in.each(ctx, func(ctx context.Context, t *target) error { return in.step(ctx, t, wire.ImportLog{Action: action}) })
}

// step sends a step that continues at the target's position, and updates that.
func (in *importer) step(ctx context.Context, t *target, step wire.ImportLog) (err error) {
	step.Source, _ = exportID(in.m.ID) // Verify has checked it
	step.Partition, step.From = t.Partition.Partition, t.at.Next
	t.at, err = in.admin.ImportLog(ctx, in.o.Topic, step)
	return err
}

func findTopic(ctx context.Context, a *client.Admin, name string) (*client.Topic, error) {
	topics, err := a.ListTopics(ctx)
	if err != nil {
		return nil, err
	}
	for i := range topics {
		if topics[i].Name == name {
			return &topics[i], nil
		}
	}
	return nil, nil
}
