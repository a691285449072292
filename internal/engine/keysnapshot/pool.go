// Package keysnapshot holds views of key indexes for reads that take several steps, so that writers cannot keep such a
// read from reaching its end.
//
// A snapshot takes almost no memory, but keeps overwritten and deleted values on the disk. A [Pool] therefore bounds the
// number and the age of its snapshots, and every reader must be prepared to get none, or to lose the one that it has.
package keysnapshot

import (
	"errors"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

// The bounds of a Pool. One account can read all partitions of the largest topic at once.
const (
	MaxPerAccount = protocol.MaxPartitions
	MaxSnapshots  = 4 * MaxPerAccount
	MaxIdle       = 5 * time.Minute
)

// Pool counts snapshots against the bounds. It is safe for concurrent use.
type Pool struct {
	MaxAge time.Duration // of a snapshot that is in use; at least MaxIdle

	mu        sync.Mutex // also guards the snapshots
	held      int
	byAccount map[string]int
}

// Snapshot is the state of a key index at one moment. It is safe for concurrent use, and nil counts as released.
type Snapshot struct {
	pool     *Pool
	account  string
	index    keyindex.Snapshot
	deadline time.Time
	timer    *time.Timer
	refs     int // one until it is released, and one for each read in progress
	released bool
}

// Hold returns a snapshot of a view that is in use, or nil if the pool has no room for one.
func (p *Pool) Hold(account string, v *keyindex.View) *Snapshot {
	index := v.Snapshot() // not under the lock, which all partitions share
	if index == nil {
		return nil
	}
	s := &Snapshot{pool: p, account: account, index: index, deadline: time.Now().Add(p.MaxAge), refs: 1}
	if !p.admit(s) {
		index.Release()
		return nil
	}
	return s
}

func (p *Pool) admit(s *Snapshot) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held == MaxSnapshots || p.byAccount[s.account] == MaxPerAccount {
		return false
	}
	if p.byAccount == nil {
		p.byAccount = map[string]int{}
	}
	p.held++
	p.byAccount[s.account]++
	s.timer = time.AfterFunc(MaxIdle, s.Release)
	return true
}

// View calls read with the snapshot's state. It reports false, and does not call read, if the snapshot has been released,
// has expired, or has lost its store. An error has the code unavailable unless it is a *protocol.Error from read.
func (s *Snapshot) View(read func(*keyindex.View) error) (held bool, err error) {
	if s == nil || !s.ref() {
		return false, nil
	}
	defer s.unref()
	err = s.index.View(func(v *keyindex.View) error {
		held = true
		return read(v)
	})
	if !held {
		s.Release()
		return false, nil
	}
	if _, coded := errors.AsType[*protocol.Error](err); err != nil && !coded {
		err = protocol.Errorf(protocol.CodeUnavailable, "the key index cannot be read: %v", err)
	}
	return true, err
}

// Released reports whether the snapshot has been released or has expired.
func (s *Snapshot) Released() bool {
	if s == nil {
		return true
	}
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	return s.released
}

// Release gives up the snapshot once the reads in progress have returned. It may be called more than once.
func (s *Snapshot) Release() {
	if s == nil {
		return
	}
	p := s.pool
	p.mu.Lock()
	if s.released {
		p.mu.Unlock()
		return
	}
	s.released = true
	s.timer.Stop()
	p.held--
	if p.byAccount[s.account]--; p.byAccount[s.account] == 0 {
		delete(p.byAccount, s.account)
	}
	p.mu.Unlock()
	s.unref()
}

func (s *Snapshot) ref() bool {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if !s.released {
		s.refs++
		s.timer.Reset(min(MaxIdle, time.Until(s.deadline)))
	}
	return !s.released
}

func (s *Snapshot) unref() {
	s.pool.mu.Lock()
	s.refs--
	last := s.refs == 0
	s.pool.mu.Unlock()
	if last {
		s.index.Release()
	}
}
