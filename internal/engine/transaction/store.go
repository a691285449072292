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
	*coordinator.Instance
	c *Coordinator

	mu     sync.Mutex // guards the following, and all entries
	ids    map[string]*entry
	open   map[*entry]struct{}
	owners map[string]int // the number of IDs of each
}

func (c *Coordinator) newStore(in *coordinator.Instance) *store {
	return &store{Instance: in, c: c, ids: map[string]*entry{}, open: map[*entry]struct{}{}, owners: map[string]int{}}
}

// Unload drops all IDs, and stops their timers.
func (s *store) Unload() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.ids {
		t.cancelTimer()
		t.charge(0)
	}
	s.ids, s.open, s.owners = nil, nil, nil
}

// Load reads all records, and resumes their transactions.
func (s *store) Load() error {
	var records []wire.TransactionRecord
	err := s.Partition.ViewKeys(func(v *keyindex.View) (failed error) {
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
		t.abortIfStale()
	}
	return nil
}

func (s *store) newEntry(id string) *entry {
	t := &entry{s: s, written: s.Loaded(), completed: make(chan struct{})}
	close(t.completed)
	t.ID = id
	return t
}

func (s *store) add(t *entry) {
	s.ids[t.ID] = t
	s.owners[t.Owner]++
	t.charge(t.size())
}

func (s *store) remove(t *entry) {
	t.charge(0)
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
			s.Number, protocol.TransactionsTopic)
	case !s.c.cfg.Budgets.TransactionalIDs.Fits(coordinator.HolderOf(by.Account), t.size()):
		return protocol.Errorf(protocol.CodeLimitExceeded, "the account has used up its share of the broker's memory for transactional IDs; idle ones expire")
	default:
		t.renew()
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

// errCompleting makes update call its function again once the partitions have applied the latest decision.
var errCompleting = errors.New("the previous transaction is not complete")

// errSkipConfirm makes update succeed without confirming the leadership, because a stale answer does no harm.
var errSkipConfirm = errors.New("the call has succeeded")

// update calls f with an ID locked, which may not exist, if the caller may use it. It returns f's error once everything
// that f has seen is committed.
func (c *Coordinator) update(ctx context.Context, by Caller, id string, f func(*entry) error) error {
	if id == "" || len(id) > MaxIDBytes {
		return protocol.Errorf(protocol.CodeInvalidName, "a transactional ID has 1 to %d bytes", MaxIDBytes)
	}
	s, err := c.stores.Get(ctx, PartitionOf(id))
	if err != nil {
		return err
	}
	if err := s.Writer.CheckRoom(by.Account); err != nil {
		return err
	}
	for {
		next, wrote, result := s.call(by, id, f)
		err := s.Await(ctx, next)
		switch {
		case errors.Is(result, errCompleting) && err == nil:
			continue
		case errors.Is(result, errCompleting):
			return s.notApplied()
		case errors.Is(result, errSkipConfirm):
			return err
		case err == nil && !wrote:
			err = s.Confirm(ctx)
		}
		return cmp.Or(err, result)
	}
}

// call is one attempt of update. It returns what to wait for, and whether f has queued a record.
func (s *store) call(by Caller, id string, f func(*entry) error) (next <-chan struct{}, wrote bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Stopped() {
		return nil, false, nil
	}
	if id, err = s.resolve(by, id); err != nil {
		return s.Loaded(), false, err
	}
	t := s.ids[id]
	if t == nil {
		t = s.newEntry(id)
	}
	before := t.saves
	t.abortIfStale()
	if by.Account != "" && t.Owner != "" && t.Owner != by.Account {
		err = protocol.Errorf(protocol.CodeForbidden, "transactional ID %.255q belongs to another account", id)
	} else if err = f(t); errors.Is(err, errCompleting) {
		return t.completed, false, err
	}
	return t.written, t.saves != before, err
}

// resolve returns the stored ID that a caller means. A native session is never separated, because a client that repeats
// a commit under another account must not run it twice.
func (s *store) resolve(by Caller, id string) (string, error) {
	t := s.ids[id]
	if s.c.cfg.Tenancy == nil || t != nil && (t.Native || t.Owner == by.Account) {
		return id, nil
	}
	tenancy := s.c.cfg.Tenancy(by.Account)
	foreign := t != nil && tenancy.Foreign(t.Owner, func() bool { return t.Owner == "" })
	return Names.Resolve(tenancy, id, foreign, func(id string) bool { return s.ids[id] != nil })
}
