package coordinator

import (
	"cmp"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
)

// recordOverhead is the memory of a queued record beyond its encoded size.
const recordOverhead = 100

// HolderOf returns the holder that is charged for an owner's state. The owner is empty without access control.
func HolderOf(owner string) budget.Holder { return budget.Holder{Account: cmp.Or(owner, "$unowned")} }

func (w *Writer) holder(account string) budget.Holder { return HolderOf(account).For(w.target, 0) }

// CheckRoom refuses a change while the account or the partition has used up its share of [Config.Writes].
func (w *Writer) CheckRoom(account string) error {
	if w.pool.Fits(w.holder(account), recordOverhead) {
		return nil
	}
	return protocol.Errorf(protocol.CodeOverloaded, "too many changes wait for the coordinator's partition")
}

// charge is called with mu held.
func (w *Writer) charge(to *write, account string, bytes int) {
	if w.pool == nil || w.closed {
		return
	}
	if to.charged == nil {
		to.charged = map[string]int{}
	}
	to.charged[account] += bytes
	w.pool.ForceAcquire(w.holder(account), bytes)
}

func (w *Writer) release(done *write) {
	for account, bytes := range done.charged {
		w.pool.Release(w.holder(account), bytes)
	}
}

// close drops the writes that will never be committed.
func (w *Writer) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, dropped := range w.queue {
		w.release(dropped)
	}
	w.queue, w.queued, w.closed = nil, 0, true
}
