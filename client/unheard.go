package client

import (
	"fmt"
	"sync"

	"github.com/trunkline/trunkline/protocol"
)

// unreportedErrors counts the failures of records that were sent without a callback, until Flush or Close tells of them.
type unreportedErrors struct {
	mu    sync.Mutex
	n     int
	first error // a *PublishError
}

// add notes one and reports whether it is the first.
func (u *unreportedErrors) add(err error) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.n++; u.n == 1 {
		u.first = err
	}
	return u.n == 1
}

// take returns what nobody was told yet, nil if there is nothing.
func (u *unreportedErrors) take() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.n == 0 {
		return nil
	}
	err := fmt.Errorf("trunkline: %d records sent without a callback have failed, the first: %w", u.n, u.first)
	u.n, u.first = 0, nil
	return err
}

// failed notes the failure of a record whose sender did not ask for its result.
func (p *Producer) failed(partition protocol.Partition, err error) {
	if p.unreported.add(err) {
		p.c.log.Warn("records sent without a callback fail", "topic", p.topic, "partition", partition, "error", err)
	}
}
