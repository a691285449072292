package sessionstore

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// leaseTime is how long a connection lasts without a renewal. A new coordinator starts it again.
	leaseTime     = 12 * time.Second
	sweepInterval = time.Second
)

// The first bytes of the keys.
const (
	keyConnection = 'c'
	keySession    = 's'
	keyOutgoing   = 'o'
	keyBatch      = 'b'
	keyEpoch      = 'e'
)

var be = binary.BigEndian

// store is one leadership of a partition. Its memory is ahead of the key index by the writer's queue.
type store struct {
	c        *Coordinator
	number   protocol.Partition
	part     Partition
	lost     <-chan struct{}
	writer   *coordinator.Writer
	producer protocol.ProducerID // of the outbox
	epoch    protocol.ProducerEpoch

	ctx    context.Context // ends when the store fails
	fail   context.CancelCauseFunc
	wg     sync.WaitGroup
	loaded chan struct{}
	ended  chan struct{}

	mu           sync.Mutex // guards the following
	entries      map[string]*entry
	connections  map[uint64]*entry
	written      <-chan struct{} // closed when the latest write is committed
	outboxes     map[protocol.TopicPartition]*outbox
	lastOutgoing uint64
	outboxBytes  int
	groups       groupTable
}

func newStore(c *Coordinator, number protocol.Partition, part Partition, lost <-chan struct{}) *store {
	s := &store{
		c: c, number: number, part: part, lost: lost, loaded: make(chan struct{}), ended: make(chan struct{}),
		writer:   coordinator.NewWriter(part, lost, protocol.InternalProducer("sessions"), c.cfg.Now),
		producer: protocol.InternalProducer(fmt.Sprintf("sessions outbox %d", number)),
	}
	s.entries, s.connections, s.outboxes = map[string]*entry{}, map[uint64]*entry{}, map[protocol.TopicPartition]*outbox{}
	s.ctx, s.fail = context.WithCancelCause(c.ctx)
	return s
}

// serve runs the store until the leadership ends or a write fails.
func (s *store) serve() error {
	defer close(s.ended)
	err := s.writer.Open(s.ctx)
	if err == nil {
		err = s.load()
	}
	if err == nil {
		s.wg.Go(func() { wait.Every(s.ctx, sweepInterval, s.sweep) })
		s.wg.Go(func() { wait.Every(s.ctx, groupSweepInterval, s.sweepGroups) })
		close(s.loaded)
		err = s.writer.Run(s.ctx)
	}
	s.mu.Lock()
	s.fail(err) // with the lock, so that no goroutine starts afterwards
	for _, e := range s.entries {
		e.stopWillTimer()
	}
	s.mu.Unlock()
	s.wg.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries, s.connections, s.outboxes = nil, nil, nil
	return context.Cause(s.ctx)
}

// load reads the connections, the groups and the outbox, and begins a new epoch of the outbox.
func (s *store) load() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.part.ViewKeys(func(v *keyindex.View) error {
		for prefix, load := range map[byte]func(key, value []byte) error{
			keyConnection: s.loadConnection, keyOutgoing: s.loadOutgoing, keyBatch: s.loadBatch, keyEpoch: s.loadEpoch,
		} {
			if err := scan(v, prefix, load); err != nil {
				return err
			}
		}
		return s.loadGroups(v)
	})
	if err != nil {
		return err
	}
	s.epoch++
	s.write(batch.Record{Key: []byte{keyEpoch}, Value: be.AppendUint32(nil, uint32(s.epoch))})
	for _, e := range s.entries {
		s.scheduleWill(e)
	}
	for _, o := range s.outboxes {
		s.startOutbox(o)
	}
	return nil
}

// scan visits the values whose keys begin with a byte, in order. The arguments of visit are valid only during the call.
func scan(v *keyindex.View, prefix byte, visit func(key, value []byte) error) error {
	var failed error
	err := v.Entries([]byte{prefix}, nil, func(key []byte, e keyindex.Entry) bool {
		if !e.Deleted {
			var value []byte
			if value, failed = v.Value(&e); failed == nil {
				failed = visit(key[1:], value)
			}
		}
		return failed == nil
	})
	if err != nil {
		return err
	}
	return failed
}

func (s *store) loadEpoch(_, value []byte) error {
	if len(value) != 4 {
		return keyindex.ErrDamaged
	}
	s.epoch = protocol.ProducerEpoch(be.Uint32(value))
	return nil
}

func (s *store) loadConnection(id, value []byte) error {
	e := &entry{id: string(id), conn: &wire.ConnectionRecord{}, renewed: time.Now()}
	if err := e.conn.Decode(value); err != nil {
		return err
	}
	if s.entries[e.id] = e; e.connected() {
		s.connections[e.conn.Connection] = e
	}
	return nil
}

// write queues records for one batch; mu is held.
func (s *store) write(records ...batch.Record) <-chan struct{} {
	s.written = s.writer.Enqueue(records...)
	return s.written
}

// await waits until a channel is closed, or the store or ctx ends.
func (s *store) await(ctx context.Context, ch <-chan struct{}) error {
	select {
	case <-ch:
		return nil
	case <-s.ctx.Done():
		return s.stopped()
	case <-ctx.Done():
		return protocol.Errorf(protocol.CodeTimeout, "partition %d of %s has not committed the change in time", s.number, protocol.SessionsTopic)
	}
}

// stopped returns the error for a call that the store's end has interrupted.
func (s *store) stopped() error {
	return protocol.Errorf(protocol.CodeNotLeader, "this broker has stopped serving partition %d of %s", s.number, protocol.SessionsTopic)
}

// sweep detaches the connections whose leases have ended, and forgets the entries that the key index describes.
func (s *store) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for id, e := range s.entries {
		switch {
		case e.connected() && now.Sub(e.renewed) > leaseTime:
			if err := s.readSession(e); err != nil {
				s.fail(err)
				return
			}
			u := s.edit(e)
			u.detach(true, e.conn.ExpirySeconds)
			u.commit()
		case e.conn == nil && (e.written == nil || wait.IsClosed(e.written)) && (e.will == nil || wait.IsClosed(e.will.done)):
			delete(s.entries, id)
		}
	}
}
