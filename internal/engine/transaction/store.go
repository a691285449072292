package transaction

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// store holds the IDs of one partition, from its loading until the leadership ends or an append fails.
type store struct {
	c      *Coordinator
	number protocol.Partition
	part   Partition
	lost   <-chan struct{}
	writer *coordinator.Writer
	loaded chan struct{}   // closed when the store serves
	ctx    context.Context // ends when it has stopped; its cause is the error for calls
	stop   context.CancelCauseFunc

	mu     sync.Mutex // guards the following, and all entries
	ids    map[string]*entry
	open   map[*entry]struct{}
	owners map[string]int // the number of IDs of each
}

func newStore(c *Coordinator, number protocol.Partition, part Partition, lost <-chan struct{}) *store {
	s := &store{
		c: c, number: number, part: part, lost: lost, loaded: make(chan struct{}),
		writer: coordinator.NewWriter(part, lost, protocol.InternalProducer("transactions"), c.cfg.Now),
		ids:    map[string]*entry{}, open: map[*entry]struct{}{}, owners: map[string]int{},
	}
	s.ctx, s.stop = context.WithCancelCause(context.Background())
	return s
}

// serve loads the store, and appends its records until that fails.
func (s *store) serve() error {
	err := s.writer.Open(s.c.ctx)
	if err == nil {
		err = s.load()
	}
	if err == nil {
		close(s.loaded)
		err = s.writer.Run(s.c.ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop(protocol.Errorf(protocol.CodeNotLeader, "the coordinator of the transaction has stopped: %v", err))
	for _, t := range s.ids {
		t.cancelTimer()
	}
	s.ids, s.open, s.owners = nil, nil, nil
	return err
}

// load reads all records, and resumes their transactions.
func (s *store) load() error {
	var records []wire.TransactionRecord
	err := s.part.ViewKeys(func(v *keyindex.View) (failed error) {
		err := v.Entries(nil, nil, func(key []byte, e keyindex.Entry) bool {
			if e.Deleted {
				return true
			}
			var value []byte
			var r wire.TransactionRecord
			if value, failed = v.Value(&e); failed == nil && r.Decode(bytes.Clone(value)) != nil {
				// It may hold a decision, so the ID must not be treated as a new one.
				failed = fmt.Errorf("the record of transactional ID %.64q cannot be read", key)
			}
			records = append(records, r)
			return failed == nil
		})
		return cmp.Or(err, failed)
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		t := s.newEntry(r.ID)
		t.TransactionRecord, t.connected = r, time.Now()
		s.add(t)
		t.resume()
	}
	return nil
}

func (s *store) newEntry(id string) *entry {
	t := &entry{s: s, written: s.loaded, completed: s.loaded}
	t.ID = id
	return t
}

func (s *store) add(t *entry) {
	s.ids[t.ID] = t
	s.owners[t.Owner]++
}

func (s *store) remove(t *entry) {
	delete(s.ids, t.ID)
	if s.owners[t.Owner]--; s.owners[t.Owner] == 0 {
		delete(s.owners, t.Owner)
	}
}

// claim stores an ID if it is new, and gives it an owner if it has none.
func (s *store) claim(t *entry, by Caller) error {
	switch {
	case t.exists():
		s.remove(t)
	case len(s.ids) >= maxIDs, by.Account != "" && s.owners[by.Account] >= maxIDs/2:
		return protocol.Errorf(protocol.CodeLimitExceeded, "partition %d of %s holds as many transactional IDs as it can; idle ones expire",
			s.number, protocol.TransactionsTopic)
	default:
		t.Producer = newProducer(s.number)
	}
	t.Owner, t.Client = cmp.Or(t.Owner, by.Account), fmt.Sprintf("%.*s", maxClientBytes, by.Client)
	s.add(t)
	return nil
}

// each visits the open transactions, or all IDs, with the store locked.
func (s *store) each(all bool, visit func(*entry)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if all {
		for _, t := range s.ids {
			visit(t)
		}
		return
	}
	for t := range s.open {
		visit(t)
	}
}

// await waits until done is closed.
func (s *store) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-s.ctx.Done():
		return context.Cause(s.ctx)
	case <-ctx.Done():
		return protocol.Errorf(protocol.CodeTimeout, "gave up waiting for the transaction's coordinator: %v", context.Cause(ctx))
	}
}

// confirm returns an error unless the store's memory had every change that was committed before the call.
func (s *store) confirm(ctx context.Context) error {
	if err := s.part.ReadIndex(ctx); err != nil {
		return err
	}
	if _, lost, leads := s.part.Leading(); !leads || lost != s.lost {
		return protocol.Errorf(protocol.CodeNotLeader, "the coordinator of the transaction has changed")
	}
	return context.Cause(s.ctx)
}

// errCompleting makes update call its function again once the partitions have applied the latest decision.
var errCompleting = errors.New("the previous transaction is not complete")

// update calls f with an ID locked, which may not exist, if the caller may use it. It returns f's error once everything
// that f has seen is committed.
func (c *Coordinator) update(ctx context.Context, by Caller, id string, f func(*entry) error) error {
	if id == "" || len(id) > MaxIDBytes {
		return protocol.Errorf(protocol.CodeInvalidName, "a transactional ID has 1 to %d bytes", MaxIDBytes)
	}
	s, err := c.loadedStore(ctx, PartitionOf(id))
	if err != nil {
		return err
	}
	if s.writer.Queued() > maxQueuedBytes {
		return protocol.Errorf(protocol.CodeOverloaded, "too many changes wait for partition %d of %s", s.number, protocol.TransactionsTopic)
	}
	for {
		next, wrote, result := s.call(by, id, f)
		err := s.await(ctx, next)
		if errors.Is(result, errCompleting) {
			if err == nil {
				continue
			}
			if s.ctx.Err() == nil {
				err = protocol.Errorf(protocol.CodeOverloaded, "a partition has not applied the outcome of the previous transaction yet")
			}
		}
		if err == nil && !wrote {
			err = s.confirm(ctx)
		}
		return cmp.Or(err, result)
	}
}

// call is one attempt of update. It returns what to wait for, and whether f has queued a record.
func (s *store) call(by Caller, id string, f func(*entry) error) (next <-chan struct{}, wrote bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, false, nil
	}
	t := s.ids[id]
	if t == nil {
		t = s.newEntry(id)
	}
	before := t.saves
	if by.Account != "" && t.Owner != "" && t.Owner != by.Account {
		err = protocol.Errorf(protocol.CodeForbidden, "transactional ID %.255q belongs to another account", id)
	} else if err = f(t); errors.Is(err, errCompleting) {
		return t.completed, false, err
	}
	return t.written, t.saves != before, err
}
