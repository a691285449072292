package client

import "sync"

// notifier wakes those who wait for the next of something.
type notifier struct {
	mu   sync.Mutex
	wake chan struct{} // nil while nobody waits; guarded by mu
}

// next returns a channel that is closed at the next tell.
func (n *notifier) next() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.wake == nil {
		n.wake = make(chan struct{})
	}
	return n.wake
}

func (n *notifier) notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.wake != nil {
		close(n.wake)
		n.wake = nil
	}
}
