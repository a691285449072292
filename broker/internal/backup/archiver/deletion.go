package archiver

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// deletionWait is how long the deletion of a topic waits for a cut. Released clients abandon an attempt after 5 s, and
// the deletion has to be committed and answered before that.
const deletionWait = 4 * time.Second

var errStalled = errors.New("the previous deletion has just waited for a cut in vain")

// FlushBeforeDelete is Flush for the deletion of a topic, which must succeed even while the store is unavailable.
func (a *Archiver) FlushBeforeDelete(ctx context.Context) error {
	return a.deletions.wait(ctx, a.Flush)
}

// deletionWaiter bounds how long deletions wait. After one has waited in vain, those that follow at once do not wait,
// because a request that deletes many topics has one deadline for all of them.
type deletionWaiter struct {
	timedOut atomic.Pointer[time.Time]
}

func (w *deletionWaiter) wait(ctx context.Context, flush func(context.Context) error) error {
	if last := w.timedOut.Load(); last != nil && time.Since(*last) < deletionWait {
		return errStalled
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, 2*deletionWait) // Flush takes half of it.
	defer cancel()
	err := flush(ctx)
	if err != nil && time.Since(began) >= deletionWait { // An impatient caller must not cost the next one its cut.
		w.timedOut.Store(new(time.Now()))
	}
	return err
}
