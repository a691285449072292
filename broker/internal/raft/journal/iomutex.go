package journal

import "sync"

// ioMutex is a mutex that is held during I/O. Its waiters block on a channel, because one that waits for a sync.Mutex
// stops the simulated clock, and a simulated fsync that takes time would then never end. The zero value is unlocked.
type ioMutex struct {
	once sync.Once
	held chan struct{}
}

func (m *ioMutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

func (m *ioMutex) Unlock() { <-m.held }
