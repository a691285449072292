package wait

import "sync"

// Mutex is a mutex that may be held during I/O. Its waiters block on a channel, because one that waits for a sync.Mutex
// stops the simulated clock, and a simulated read or fsync that takes time would then never end. The zero value is
// unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock implements sync.Locker.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock implements sync.Locker.
func (m *Mutex) Unlock() { <-m.held }
