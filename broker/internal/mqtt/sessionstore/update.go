package sessionstore

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// MaxKeys bounds the keys of a partition. At the bound, only stored sessions can be opened.
	MaxKeys = 1_000_000
	// maxQueuedBytes bounds the writer's queue. At the bound, changes are refused as overloaded.
	maxQueuedBytes = 32 << 20
	// A state above smallStateBytes counts against the budget until it is committed.
	smallStateBytes = 4 << 10
	// maxOverdrawnBytes bounds the records of an account that are in the outboxes beyond the budget. At the bound, its
	// clients cannot connect with a will.
	maxOverdrawnBytes = 4 << 20
	// maxResponseBytes bounds the states in one response in the same way.
	maxResponseBytes = 4 << 20
	// publishPatience is how long after the last progress of an outbox a result waits for its records. The wait lets
	// the client learn of a refusal, but a partition without a leader must not hold up other sessions.
	publishPatience = time.Second
)

var (
	errFenced     = protocol.Errorf(protocol.CodeConsumerFenced, "the connection has lost its session")
	errOverloaded = protocol.Errorf(protocol.CodeOverloaded, "too many changes to sessions are pending")
)

// awaited is a record of the outbox on which a result waits.
type awaited struct {
	*outgoing
	result int
	index  int // in SessionChange.Publish; -1 if a refusal is not reported

	// A retained record is required: the change is refused as overloaded, and so repeated, until it is published.
	// Otherwise a new subscription could miss a message that has been acknowledged. A full partition is an exception,
	// because it may stay full for longer than a connection can wait, and the record can no longer be refused safely.
	required bool
}

// request is an UpdateSessions that is being served.
type request struct {
	broker    protocol.BrokerID
	producer  protocol.ProducerID
	response  wire.SessionsUpdated
	bytes     int // of the states in the response
	published []awaited
	releases  []func() // of the budget, once the changes are committed
}

func (s *store) update(ctx context.Context, r *wire.UpdateSessions) (*wire.SessionsUpdated, error) {
	req := &request{broker: r.Broker, producer: r.Publisher.Producer, response: wire.SessionsUpdated{Results: make([]wire.SessionResult, len(r.Changes))}}
	written, err := s.apply(req, r)
	if err == nil {
		err = s.Await(ctx, written)
	}
	for _, release := range req.releases {
		release()
	}
	if err != nil {
		return nil, err
	}
	for _, a := range req.published {
		if !wait.IsClosed(a.done) {
			patient, cancel := context.WithDeadline(ctx, a.deadline)
			err := s.Await(patient, a.done)
			cancel()
			if err != nil {
				if a.required && !s.awaitsRoom(a.outgoing) {
					req.response.Results[a.result].Error = new(wire.ErrorFrom(errOverloaded))
				}
				continue
			}
		}
		if result := &req.response.Results[a.result]; a.err != nil && a.index >= 0 {
			result.Refused = append(result.Refused, wire.RefusedMessage{Index: uint32(a.index), Error: wire.ErrorFrom(a.err)})
		}
	}
	s.addPredecessors(r, &req.response)
	return &req.response, nil
}

// awaitsRoom reports whether a record waits for a partition that has reached its size limit.
func (s *store) awaitsRoom(m *outgoing) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return m.outbox.full
}

// addPredecessors tells the sender what the next messages of its sessions must not overtake.
func (s *store) addPredecessors(r *wire.UpdateSessions, response *wire.SessionsUpdated) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range r.Changes {
		result := &response.Results[i]
		for o := range s.pending[ClientID(r.Changes[i].ID)] {
			result.Pending = append(result.Pending, wire.PendingPartition{Topic: o.to.Topic, Partition: o.to.Partition, Full: o.full})
		}
	}
	if slices.ContainsFunc(r.Changes, func(c wire.SessionChange) bool { return c.Open != nil }) {
		response.Fences = s.fences()
	}
}

// apply changes the store's memory, and returns a channel that is closed when all of that memory is committed.
func (s *store) apply(req *request, r *wire.UpdateSessions) (<-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Stopped() {
		return nil, s.Err()
	}
	s.notePublisher(r.Publisher)
	now := time.Now()
	for _, connection := range r.Renew {
		if e := s.connections[connection]; e != nil {
			e.renew(now)
		} else {
			req.response.Lost = append(req.response.Lost, connection)
		}
	}
	for i := range r.Changes {
		change := &r.Changes[i]
		e, err := s.entryFor(change)
		if err == nil && change.Open != nil {
			err = s.open(req, i, e, change)
		} else if err == nil {
			err = s.change(req, i, e, change)
		}
		if err != nil {
			req.response.Results[i].Error = new(wire.ErrorFrom(err))
		} else if (change.Open != nil || change.Close != nil) && e.publishesWill() {
			req.published = append(req.published, awaited{outgoing: e.will, result: i, index: -1})
		}
	}
	return s.written, nil
}

func (s *store) open(req *request, i int, e *entry, change *wire.SessionChange) error {
	result := &req.response.Results[i]
	if req.bytes > maxResponseBytes || s.Writer.Queued() > maxQueuedBytes {
		return errOverloaded
	}
	if !e.connected() || e.conn.Connection != change.Connection { // otherwise the request is a repetition
		u := s.edit(e)
		err := s.admit(u, change.Open, result)
		if err != nil {
			return err
		}
		u.attach(req, change)
		u.commit()
	}
	e.renew(time.Now())
	result.Generation = s.Partition.Generation()
	if e.id != change.ID {
		result.SeparateID = e.id
	}
	result.Present = e.conn.Resumed
	if e.session != nil {
		result.State = e.session.State
		req.bytes += len(result.State)
	}
	return nil
}

// admit checks that a connection may have a session.
func (s *store) admit(u *edit, open *wire.SessionOpen, result *wire.SessionResult) error {
	owner, exists := u.owner()
	if open.Will != nil && s.overdrawn[s.c.cfg.Accounts.Account(open.Owner)].bytes > maxOverdrawnBytes {
		return errOverloaded
	}
	if !exists {
		return s.admitNew(u.id, open)
	}
	if foreign(owner, open.Owner) {
		return protocol.Errorf(protocol.CodeForbidden, "the client ID belongs to a session of another identity")
	}
	if u.connected() && u.conn.Connection != open.Replace && s.c.cfg.Alive(u.conn.Broker) {
		result.Holder, result.HolderBroker = u.conn.Connection, u.conn.Broker
		return protocol.Errorf(protocol.CodeInUse, "the session is connected to broker %d", u.conn.Broker)
	}
	return nil
}

// admitNew checks that the partition and the owner's account have room for a further session.
func (s *store) admitNew(id string, open *wire.SessionOpen) error {
	wanted := entry{id: id, conn: &wire.ConnectionRecord{Will: open.Will}}
	return s.Partition.ViewKeys(func(v *keyindex.View) error {
		if v.Keys >= MaxKeys {
			return protocol.Errorf(protocol.CodeLimitExceeded, "partition %d of %s is full", s.Number, protocol.SessionsTopic)
		}
		return s.checkUsage(open.Owner, wanted.footprint().bytes, int(v.Keys)+1)
	})
}

// expired reports whether the session has ended, although the key index may not have deleted it yet.
func (u *edit) expired() bool {
	return u.session != nil && u.session.ExpiresMillis != 0 && u.session.ExpiresMillis <= u.millis(0)
}

// attach gives the session to a new connection.
func (u *edit) attach(req *request, change *wire.SessionChange) {
	open := change.Open
	if u.connected() {
		failpoint.Hit("sessionTakenOver")
		if open.Replace != u.conn.Connection || !open.ReplacedFlushed {
			u.fence()
		}
		how := u.lost()
		if open.Replace == u.conn.Connection && how.GraceSeconds == 0 {
			how.PublishWill, how.Reason = !open.DiscardWill, reasonTakenOver
		}
		u.detach(how)
	}
	if open.Clean || u.expired() {
		u.setSession(nil)
	}
	// Only a client that returns in time prevents the will. Except after maintenance, it must also resume its session.
	if u.conn != nil {
		u.endWill(u.session == nil && u.conn.GraceSeconds == 0 || u.conn.WillMillis <= u.millis(0))
	}
	if u.session != nil {
		u.setSession(&wire.SessionRecord{Owner: open.Owner, State: u.session.State, Connection: change.Connection})
	}
	u.conn, u.connChanged = &wire.ConnectionRecord{
		Connection: change.Connection, Broker: req.broker, Producer: req.producer, Owner: open.Owner, ExpirySeconds: open.ExpirySeconds,
		Resumed: u.session != nil, OpenedMillis: uint64(u.s.c.cfg.Now().UnixMilli()), Will: open.Will,
	}, true
	u.s.connections[change.Connection] = u.entry
	u.publishConnected(open)
}

func (s *store) change(req *request, i int, e *entry, change *wire.SessionChange) error {
	switch {
	case !e.connected() || e.conn.Connection != change.Connection:
		return errFenced
	case change.Poll:
		return nil
	case e.session != nil && e.session.Connection == change.Connection && e.session.Number >= change.Number &&
		(len(change.Publish) == 0 || !injected.Bug("bug.session-change-twice")):
		if e.published == nil {
			e.published = s.inherited(change)
		}
		req.await(i, e.published)
		return nil
	case change.Close == nil && !s.reserve(req, e, change):
		return errOverloaded
	}
	if err := s.checkGrowth(e, change); err != nil {
		return err
	}
	e.renew(time.Now())
	u := s.edit(e)
	if change.Partial && e.session != nil {
		u.setProgress(change)
	} else if change.State != nil {
		u.setSession(&wire.SessionRecord{Owner: e.conn.Owner, State: change.State, Connection: change.Connection, Number: change.Number})
	}
	e.published = nil
	for index, m := range change.Publish {
		queued := u.publish(protocol.TopicPartition{Topic: m.Topic, Partition: m.Partition}, m.Record)
		queued.releaseFollows = change.Close == nil
		e.published = append(e.published, awaited{outgoing: queued, index: index, required: change.Close == nil && isRetained(m.Record)})
	}
	req.await(i, e.published)
	if change.Close != nil {
		if !change.Close.Flushed {
			u.fence()
		}
		u.detach(*change.Close)
	}
	u.commit()
	return nil
}

// reserve reports whether the writer and the outboxes have room for a change, and charges its state; mu is held.
func (s *store) reserve(req *request, e *entry, change *wire.SessionChange) bool {
	pool, holder := s.c.cfg.Budget, budget.Holder{Account: s.c.cfg.Accounts.Account(e.conn.Owner)}
	for _, m := range change.Publish {
		if !pool.Fits(holder.For(budget.Partition(protocol.TopicPartition{Topic: m.Topic, Partition: m.Partition}), 0), len(m.Record)) {
			return false
		}
	}
	if size := len(change.State); size > smallStateBytes {
		if !pool.TryAcquire(holder, size) {
			return false
		}
		req.releases = append(req.releases, func() { pool.Release(holder, size) })
	}
	return s.Writer.Queued() <= maxQueuedBytes
}

// await makes a result wait for records.
func (req *request) await(result int, records []awaited) {
	for _, a := range records {
		a.result = result
		req.published = append(req.published, a)
	}
}

// inherited returns what the repetition of a change waits for if an earlier coordinator has applied it: the last record
// of each outbox that may still hold one of its retained records; mu is held.
func (s *store) inherited(change *wire.SessionChange) (last []awaited) {
	for _, m := range change.Publish {
		if o := s.outboxes[protocol.TopicPartition{Topic: m.Topic, Partition: m.Partition}]; o != nil && len(o.queue) > 0 && isRetained(m.Record) {
			last = append(last, awaited{outgoing: o.queue[len(o.queue)-1], index: -1, required: true})
		}
	}
	return last
}

func isRetained(encoded []byte) bool {
	r, err := publisher.Decode(encoded)
	return err == nil && publisher.IsRetained(&r)
}
