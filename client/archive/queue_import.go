package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// queueImport is a shared subscription that is ready to be imported.
type queueImport struct {
	name      string
	policy    Policy
	snapshots []*queuesnapshot.Snapshot // by partition, with the offsets of the imported topic
	// destinations has the topics that its unfinished messages write to. The value is true if they write there as soon
	// as the subscription exists, without any worker.
	destinations map[string]bool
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
		offsets, err := m.offsetMap(dir, &m.Partitions[i], func(offset protocol.Offset, r *batch.Record) {
			attributes := attr.Parse(r.Headers)
			for _, q := range queues {
				q.examine(p, offset, attributes, now)
			}
		})
		if err != nil {
			return nil, err
		}
		for _, q := range queues {
			q.snapshots[p].Translate(offsets.rank)
			q.snapshots[p].Skip(m.Partitions[i].skipped)
		}
	}
	return all, nil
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
		q.destinations[topic] = true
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

// checkRunningQueues refuses to write records to a topic that already has one of the export's shared subscriptions, if
// that would deliver or expire messages which it should not.
func (m *Manifest) checkRunningQueues(ctx context.Context, a *client.Admin, o *ImportOptions, r *Imported) error {
	fillsExistingTopic := !r.Created && r.Before == 0 && r.Records > 0
	if !fillsExistingTopic || !o.placesCursors() || len(m.policies()) == 0 {
		return nil
	}
	snapshots, err := m.snapshots(&ImportOptions{})
	if err != nil {
		return err
	}
	have, err := insist(ctx, func(ctx context.Context) ([]client.SubscriptionState, error) {
		return a.Subscriptions(ctx, o.Topic)
	})
	for _, c := range have {
		s := snapshots[queueKey{c.Subscription, c.Partition}]
		hasProgress := s != nil && (s.Cursor() > 0 || !s.OnlyCursor())
		if c.Queue != nil && hasProgress {
			return protocol.Errorf(protocol.CodeInvalidRequest, "nothing was written: subscription %q already exists, and "+
				"would treat every message as new: stop its workers and delete it", c.Subscription)
		}
	}
	return err
}

// checkDestinations refuses to start a queue whose receipts would be dropped, or would precede the imported records of
// their topic, whose cursors could then not be restored. An empty topic may have nothing to import, so it stops only
// the run that has written the queue's records.
func (q *queueImport) checkDestinations(ctx context.Context, a *client.Admin, o *ImportOptions, wrote bool) error {
	topics, err := a.ListTopics(ctx)
	if err != nil {
		return err
	}
	exists := make(map[string]bool, len(topics))
	for i := range topics {
		exists[topics[i].Name] = true
	}
	if to := q.policy.DeadLetterTopic; protocol.NamesDeadLetterTopic(to) && !exists[to] {
		return protocol.Errorf(protocol.CodeTopicNotFound, "import or create its dead-letter topic %q first", to)
	}
	for _, to := range slices.Sorted(maps.Keys(q.destinations)) {
		switch due := q.destinations[to]; {
		case !protocol.ValidName(to):
		case !exists[to] && due && !o.AllowRenamedHeaders:
			return protocol.Errorf(protocol.CodeTopicNotFound,
				"it has records to send to %q: import or create that topic first", to)
		case !exists[to]:
			o.warn("subscription %q drops its receipts for %q until you import or create that topic", q.name, to)
		case due && wrote && others(ctx, a, to, 0) == 0:
			return protocol.Errorf(protocol.CodeInvalidRequest,
				"it has records to send to %q, which is empty: if you have an export of that topic, import it first", to)
		}
	}
	return nil
}

// send imports the snapshots, and returns on how many partitions that has created the subscription.
func (q *queueImport) send(ctx context.Context, a *client.Admin, topic string) (int, error) {
	policy := client.PolicyInfo{JobPolicy: q.policy.jobPolicy(), Author: q.policy.Author}
	var placed atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for p, s := range q.snapshots {
		group.Go(func() error {
			created, err := a.ImportQueue(ctx, topic, q.name, protocol.Partition(p), policy, s.Encode())
			if created {
				placed.Add(1)
			}
			return err
		})
	}
	err := group.Wait()
	return int(placed.Load()), err
}

// restore creates the subscription, and returns on how many partitions it is new.
func (q *queueImport) restore(ctx context.Context, in *cursorImport, wrote bool) (int, error) {
	if q.doubtful > 0 && !in.o.AllowRedelivery {
		return 0, protocol.Errorf(protocol.CodeInvalidRequest, "%d messages would get the receipt \"expired\", but the "+
			"export does not say whether they were finished: pass --allow-redelivery to accept that", q.doubtful)
	}
	a := in.c.Admin()
	if err := q.checkDestinations(ctx, a, in.o, wrote); err != nil {
		return 0, err
	}
	placed, err := q.send(ctx, a, in.topic.Name)
	if errors.Is(err, client.ErrForbidden) {
		placed, err = q.restoreAsWorker(ctx, in, err)
	}
	if err != nil || placed == 0 {
		return placed, err
	}
	if problem := authorProblem(ctx, a, in.topic.Name, q.name, q.policy); problem != "" {
		in.o.warn("subscription %q sends dead letters to %q. %s. Review it with `trunkline subscription policy %s %s`",
			q.name, q.policy.DeadLetterTopic, problem, in.topic.Name, q.name)
	}
	return placed, nil
}

// sharePattern stores the policy's key pattern, if it has one, because a worker cannot change that.
func (q *queueImport) sharePattern(ctx context.Context, in *cursorImport) error {
	if q.policy.KeyPattern == "" {
		return nil
	}
	w, err := in.c.Worker(ctx, in.topic.Name, q.name, client.StartAt(client.Latest()), client.WithPrefetch(0))
	if err != nil {
		return err
	}
	_, err = in.c.Admin().SetSubscriptionPolicy(ctx, in.topic.Name, q.name, q.policy.jobPolicy())
	return errors.Join(err, w.Close(ctx))
}

// restoreAsWorker creates the subscription with the requests of consumers, after the brokers have refused its snapshot.
// Those requests can restore the cursor, the policy, cancellations and delivery times.
func (q *queueImport) restoreAsWorker(ctx context.Context, in *cursorImport, refusal error) (int, error) {
	at := map[protocol.Partition]protocol.Offset{}
	for p, s := range q.snapshots {
		at[protocol.Partition(p)] = s.Cursor()
		finished := s.Final.Without(&s.Cancelled)
		if !in.o.AllowRedelivery && (finished.CountFrom(s.Cursor()) > 0 || len(s.Jobs)+len(s.Parked) > 0) {
			return 0, fmt.Errorf("%w; to do without its finished messages, attempts and parked keys, pass --allow-redelivery",
				refusal)
		}
	}
	placed, err := in.place(ctx, q.name, at)
	if err != nil {
		return placed, err
	}
	// The policy of a subscription that is shared on all partitions may be newer than the export's.
	if !hasCursor(in.before, q.name, true) || hasCursor(in.before, q.name, false) {
		if err := q.sharePattern(ctx, in); err != nil {
			return placed, err
		}
		// Existing cursors stay where they are. Latest makes the call wait until every partition has the policy.
		w, err := in.c.Worker(ctx, in.topic.Name, q.name, client.WithPolicy(q.policy.jobPolicy()),
			client.WithPolicyAuthor(q.policy.Author), client.StartAt(client.Latest()))
		if err == nil {
			err = w.Close(ctx)
		}
		if err != nil {
			return placed, err
		}
	}
	return placed, q.repeatChanges(ctx, in)
}
