package archive

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// queueImport is a shared subscription that is ready to be imported.
type queueImport struct {
	name      string
	policy    Policy
	snapshots []*queuesnapshot.Snapshot // by partition
	// destinations has the topics that its unfinished messages write to. The value is true if they write there as soon
	// as the topic is resumed, without any worker.
	destinations map[string]bool
	forwards     bool // some messages have yet to be forwarded
	// exact has the partitions for which the export says which messages were finished. doubtful counts the messages of
	// the others that would get the receipt "expired" at once.
	exact    map[protocol.Partition]bool
	doubtful int
}

// queueImports returns the export's shared subscriptions by name and, with queue retention, the handledRecords.
func (m *Manifest) queueImports(dir string, o *ImportOptions) (map[string]*queueImport, error) {
	snapshots, err := m.snapshots(o)
	if err != nil {
		return nil, err
	}
	policies, all := m.policies(), map[string]*queueImport{}
	if m.Topic.QueueRetention && len(m.Subscriptions) > 0 {
		policies[handledRecords] = Policy{}
	}
	for name, policy := range policies {
		all[name] = &queueImport{
			name: name, policy: policy, destinations: map[string]bool{}, exact: map[protocol.Partition]bool{},
		}
		for range m.Topic.Partitions {
			all[name].snapshots = append(all[name].snapshots, queuesnapshot.New(0))
		}
	}
	for _, exported := range m.Queues {
		if q := all[exported.Subscription]; q != nil {
			q.exact[exported.Partition] = true
		}
	}
	queues, now := slices.Collect(maps.Values(all)), time.Now().UnixMilli()
	for i := 0; i < len(m.Partitions) && len(queues) > 0; i++ {
		p := m.Partitions[i].Partition
		for _, q := range queues {
			if s := snapshots[queueKey{q.name, p}]; s != nil {
				q.snapshots[p] = s
			}
		}
		var present offsetset.Set
		err := m.eachRecord(dir, &m.Partitions[i], func(it *batch.Iterator, r *batch.Record) error {
			present.Add(it.Offset())
			attributes := attr.Parse(r.Headers)
			for _, q := range queues {
				q.examine(p, it.Offset(), attributes, now)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		for _, q := range queues {
			endAbsent(q.snapshots[p], &present)
		}
	}
	return all, nil
}

// endAbsent ends the messages whose records the export lacks, without their outputs.
func endAbsent(s *queuesnapshot.Snapshot, present *offsetset.Set) {
	for _, o := range slices.AppendSeq(slices.Collect(maps.Keys(s.Jobs)), maps.Keys(s.Rescheduled)) {
		if !present.Contains(o) {
			delete(s.Jobs, o)
			delete(s.Rescheduled, o)
			s.Final.Add(o)
		}
	}
}

// snapshots decodes the export's snapshots. Where it has none, they are made from its cursors and changes.
func (m *Manifest) snapshots(o *ImportOptions) (map[queueKey]*queuesnapshot.Snapshot, error) {
	all, cursorOnly := map[queueKey]*queuesnapshot.Snapshot{}, map[queueKey]bool{}
	for _, c := range m.Subscriptions {
		k, handled := queueKey{c.Subscription, c.Partition}, queueKey{handledRecords, c.Partition}
		if c.Shared != nil {
			cursorOnly[k] = true
		}
		all[k] = queuesnapshot.New(c.Offset)
		if all[handled] == nil || c.Offset < all[handled].Cursor() {
			all[handled] = queuesnapshot.New(c.Offset)
		}
	}
	for _, c := range m.Changes {
		if s := all[queueKey{c.Subscription, c.Partition}]; s != nil {
			c.addTo(s)
		}
	}
	for _, q := range m.Queues {
		s, err := queuesnapshot.Decode(q.Snapshot)
		if err != nil {
			return nil, fmt.Errorf("subscription %q on partition %d: %w", q.Subscription, q.Partition, err)
		}
		all[queueKey{q.Subscription, q.Partition}] = s
		delete(cursorOnly, queueKey{q.Subscription, q.Partition})
	}
	if len(cursorOnly) > 0 {
		o.warn("the export does not say which messages after the cursors of its shared subscriptions were finished, " +
			"so those are delivered again")
	}
	return all, nil
}

// examine notes the topics that a message writes to. It also drops a pending receipt that the record does not ask for,
// which a snapshot has if a transaction had just acknowledged the message.
func (q *queueImport) examine(p protocol.Partition, o protocol.Offset, a attr.Attributes, now int64) {
	s := q.snapshots[p]
	j := s.Jobs[o]
	if j.Outputs&queuesnapshot.DeadLetter != 0 {
		q.destinations[q.policy.DeadLetterTopic] = true
	}
	if j.Outputs&queuesnapshot.Forward != 0 {
		topic, _, _ := strings.Cut(j.Reason, "/")
		q.destinations[topic], q.forwards = true, true
	}
	switch {
	case a.ReceiptTo == "" && j.Outputs == queuesnapshot.Receipt:
		delete(s.Jobs, o)
		s.Final.Add(o)
	case a.ReceiptTo != "" && !s.Final.Contains(o):
		due := j.Outputs&queuesnapshot.Receipt != 0 || a.ExpiresAt != 0 && a.ExpiresAt <= now
		q.destinations[a.ReceiptTo] = q.destinations[a.ReceiptTo] || due
		if due && !q.exact[p] {
			q.doubtful++
		}
	}
}

// check refuses a queue that the brokers would not accept, or that would send false receipts.
func (q *queueImport) check(ctx context.Context, in *importer) error {
	if q.doubtful > 0 && !in.o.AllowRedelivery {
		return protocol.Errorf(protocol.CodeInvalidRequest, "%d messages would get the receipt \"expired\", but the "+
			"export does not say whether they were finished: pass --allow-redelivery to accept that", q.doubtful)
	}
	var needs []client.Rule
	if protocol.NamesDeadLetterTopic(q.policy.DeadLetterTopic) {
		needs = append(needs, client.Rule{Role: protocol.RolePublish, Topics: q.policy.DeadLetterTopic})
	}
	if q.forwards { // they are written on behalf of other identities
		needs = append(needs, client.Rule{Role: protocol.RoleAdminister})
	}
	for _, need := range needs {
		if err := in.requireRight(ctx, need); err != nil {
			return err
		}
	}
	if q.name == handledRecords {
		return nil
	}
	return q.checkDestinations(ctx, in)
}

// checkDestinations refuses a queue that lacks its dead-letter topic, or that would drop receipts at once.
func (q *queueImport) checkDestinations(ctx context.Context, in *importer) error {
	topics, err := in.admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	exists := map[string]bool{in.o.Topic: true}
	for i := range topics {
		exists[topics[i].Name] = true
	}
	if to := q.policy.DeadLetterTopic; protocol.NamesDeadLetterTopic(to) && !exists[to] {
		return protocol.Errorf(protocol.CodeTopicNotFound, "import or create its dead-letter topic %q first", to)
	}
	for _, to := range slices.Sorted(maps.Keys(q.destinations)) {
		switch dueAtOnce := q.destinations[to] && !in.holds(); {
		case !protocol.ValidName(to), exists[to]:
		case dueAtOnce && !in.o.AllowRenamedHeaders:
			return protocol.Errorf(protocol.CodeTopicNotFound, "it has records to send to %q: import or create that topic first", to)
		default:
			in.o.warn("subscription %q has receipts for %q, which are dropped unless you import or create that topic "+
				"before they are due", q.name, to)
		}
	}
	return nil
}

// send imports the snapshots, and returns on how many partitions they have taken effect.
func (q *queueImport) send(ctx context.Context, in *importer) (int, error) {
	policy := client.PolicyInfo{JobPolicy: q.policy.jobPolicy(), Author: q.policy.Author}
	var placed atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for p, s := range q.snapshots {
		if t := in.target(protocol.Partition(p)); t != nil {
			s.Move(t.End, t.shift)
		}
		group.Go(func() error {
			created, err := in.admin.ImportQueue(ctx, in.o.Topic, q.name, protocol.Partition(p), policy, s.Encode())
			if created {
				placed.Add(1)
			}
			return err
		})
	}
	err := group.Wait()
	return int(placed.Load()), err
}

// restore is send for a subscription, whose policy may need the operator's attention.
func (q *queueImport) restore(ctx context.Context, in *importer) (int, error) {
	placed, err := q.send(ctx, in)
	if err != nil || placed == 0 {
		return placed, err
	}
	if problem := authorProblem(ctx, in.admin, in.o.Topic, q.name, q.policy); problem != "" {
		in.o.warn("subscription %q sends dead letters to %q. %s. Review it with `trunkline subscription policy %s %s`",
			q.name, q.policy.DeadLetterTopic, problem, in.o.Topic, q.name)
	}
	return placed, nil
}
