package backend

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// MaxSessionKeys is the number of keys at which a partition of the sessions topic refuses new sessions.
const MaxSessionKeys = sessionstore.MaxKeys

const (
	// sessionsPage bounds the sessions in one response.
	sessionsPage = 1000
	// sessionBrokerTimeout is how long a description or a deletion waits for the client's broker, which may be dead.
	sessionBrokerTimeout = time.Second
	// lagReads bounds the partitions whose ends one description reads at a time.
	lagReads = 16
)

// sessionsTopic returns the sessions topic, or nil if no MQTT client has ever connected. It does not create the topic.
func (b *Backend) sessionsTopic(ctx context.Context) *wire.TopicInfo {
	if b.cfg.internalTopic(protocol.SessionsTopic) == nil {
		b.catchUp(ctx)
	}
	return b.cfg.internalTopic(protocol.SessionsTopic)
}

func (b *Backend) askSessionCoordinator(ctx context.Context, id string, req *wire.Request) (*wire.Response, error) {
	t := b.sessionsTopic(ctx)
	if t == nil || len(id) > MaxSessionIDBytes {
		return nil, sessionstore.NotFound(id)
	}
	return b.askLeader(ctx, protocol.TopicPartition{Topic: t.ID, Partition: sessionstore.PartitionOf(id)}, req)
}

// listSessions merges a page from each coordinator, unless the request names one on this broker.
func (b *Backend) listSessions(ctx context.Context, r wire.ListSessions) (*wire.Sessions, error) {
	if r.Partition != nil {
		return b.sessions.coordinator.List(ctx, *r.Partition, &r)
	}
	if r.Filter > wire.OfflineSessions || max(len(r.Prefix), len(r.From)) > MaxSessionIDBytes {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the filter is unknown, or an ID has more than %d bytes", MaxSessionIDBytes)
	}
	t := b.sessionsTopic(ctx)
	if t == nil {
		return &wire.Sessions{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	limit := min(cmp.Or(r.Limit, sessionsPage), sessionsPage)
	r.Limit = min(limit, 2*limit/sessionstore.Partitions+16) // IDs are spread evenly, and a short page is harmless
	pages := make([]*wire.Sessions, sessionstore.Partitions)
	var wg sync.WaitGroup
	for n := range protocol.Partition(sessionstore.Partitions) {
		wg.Go(func() {
			own := r
			own.Partition = &n
			if resp, err := b.askLeader(ctx, protocol.TopicPartition{Topic: t.ID, Partition: n}, &wire.Request{ListSessions: &own}); err == nil {
				pages[n] = resp.ListSessions
			}
		})
	}
	wg.Wait()
	var unavailable []protocol.Partition
	for n := range pages {
		if pages[n] == nil {
			pages[n], unavailable = &wire.Sessions{}, append(unavailable, protocol.Partition(n))
		}
	}
	out := sessionstore.Merge(int(limit), pages...)
	out.Unavailable = unavailable
	return out, nil
}

// sessionDetails combines what the coordinator, the client's broker and the leaders of its topics know of a session.
func (b *Backend) sessionDetails(ctx context.Context, id string) (*wire.SessionDetails, error) {
	resp, err := b.askSessionCoordinator(ctx, id, &wire.Request{ReadSession: &wire.ReadSession{ID: id}})
	if err != nil {
		return nil, err
	}
	stored := resp.ReadSession
	info, exists := sessionstore.Summarise(id, stored, b.cfg.Now().UnixMilli())
	if !exists {
		return nil, sessionstore.NotFound(id)
	}
	out := &wire.SessionDetails{Session: info}
	if c := stored.Connection; c != nil && c.Will != nil {
		r, err := publisher.Decode(c.Will.Record)
		if err != nil {
			return nil, err
		}
		out.Will = &wire.WillInfo{Topic: c.Will.Topic, Key: r.Key, DelaySeconds: c.Will.DelaySeconds, DueMillis: c.WillMillis}
	}
	if info.Broker != 0 {
		live := b.askSessionBroker(ctx, info.Broker, &wire.Request{ReadSession: &wire.ReadSession{Connection: stored.Connection.Connection}})
		if out.Live = live != nil && live.ReadSession.Session != nil; out.Live {
			stored = live.ReadSession
		}
	}
	if stored.Session == nil || len(stored.Session.State) == 0 {
		return out, nil
	}
	var state wire.SessionState
	if err := state.Decode(stored.Session.State); err != nil {
		return nil, err
	}
	for _, sub := range state.Subscriptions {
		out.Subscriptions = append(out.Subscriptions, wire.SessionSubscriptionInfo{Filter: sub.Name, QoS: sub.QoS})
	}
	out.Unacked, out.Topics = uint32(len(state.Unacked)), b.sessionLags(ctx, state.Positions)
	return out, nil
}

// askSessionBroker sends a request to the broker of a connection, and returns nil if that does not answer soon.
func (b *Backend) askSessionBroker(ctx context.Context, on protocol.BrokerID, req *wire.Request) (resp *wire.Response) {
	ctx, cancel := context.WithTimeout(ctx, sessionBrokerTimeout)
	defer cancel()
	resp, _ = b.askBroker(ctx, on, req)
	return resp
}

// sessionLags compares the positions of a session with the bounds of their partitions. It omits deleted topics.
func (b *Backend) sessionLags(ctx context.Context, positions []wire.SessionPosition) []wire.SessionLag {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var reads errgroup.Group
	reads.SetLimit(lagReads)
	var mu sync.Mutex // guards the elements of lags
	lags := make([]wire.SessionLag, len(positions))
	for i, position := range positions {
		t := b.topic(position.Topic)
		lag := &lags[i]
		lag.Topic, lag.Measured = t.Name, true
		offsets := make([]protocol.Offset, len(t.Partitions))
		copy(offsets, position.Offsets)
		for n, next := range offsets {
			reads.Go(func() error {
				bounds, err := b.readPartition(ctx, &wire.ReadPartition{Topic: t.ID, Partition: protocol.Partition(n)})
				mu.Lock()
				defer mu.Unlock()
				if err != nil || !lag.Measured {
					*lag = wire.SessionLag{Topic: t.Name}
					return err
				}
				from := max(next, bounds.Start)
				lag.Behind, lag.Removed = lag.Behind+uint64(max(bounds.End, from)-from), lag.Removed+uint64(from-next)
				return nil
			})
		}
	}
	_ = reads.Wait() // Measured reports the failures
	return slices.DeleteFunc(lags, func(l wire.SessionLag) bool { return l.Topic == "" })
}

// readSession serves a [wire.ReadSession].
func (b *Backend) readSession(ctx context.Context, r *wire.ReadSession) (*wire.SessionRecords, error) {
	if r.Connection == 0 {
		return b.sessions.coordinator.Read(ctx, r.ID)
	}
	if state := b.sessions.manager.State(r.Connection); state != nil {
		return &wire.SessionRecords{Session: &wire.SessionRecord{State: state}}, nil
	}
	return &wire.SessionRecords{}, nil
}

// forwardDelete has the coordinator of a session delete it.
func (b *Backend) forwardDelete(ctx context.Context, r *wire.DeleteSession) error {
	_, err := b.askSessionCoordinator(ctx, r.ID, &wire.Request{DeleteSession: r})
	return err
}

// deleteSession deletes a session that this broker coordinates, and has its client disconnected.
func (b *Backend) deleteSession(ctx context.Context, r *wire.DeleteSession) error {
	connection, on, err := b.sessions.coordinator.Delete(ctx, r)
	if err == nil && connection != 0 {
		b.askSessionBroker(ctx, on, &wire.Request{EvictSession: &wire.EvictSession{Connection: connection, Deleted: true}})
	}
	return err
}

func (b *Backend) reportSessionGap(tp protocol.TopicPartition, from, to protocol.Offset) {
	if report := b.cfg.Sessions.OnProblem; report != nil {
		report(protocol.ProblemMQTTRecordsMissed, tp, 0, fmt.Sprintf("retention removed offsets %d to %d before a session reached them", from, to-1))
	}
}

// reportDroppedMessages names the partition of the sessions, because the topic of the messages may be gone.
func (b *Backend) reportDroppedMessages(p protocol.Partition, messages int, why error) {
	if t, report := b.cfg.internalTopic(protocol.SessionsTopic), b.cfg.Sessions.OnProblem; t != nil && report != nil {
		report(protocol.ProblemMQTTMessagesDropped, protocol.TopicPartition{Topic: t.ID, Partition: p}, uint64(messages), Truncate(why.Error(), maxAuditText))
	}
}
