package process

import (
	"fmt"
	"sync"
	"time"
)

// retentionChecker checks a topic's retention by the harness's own clock: a record may be removed when it is older than the retention, and must be soon
// after. The record at each offset is that of one publish, in order. Safe for concurrent use.
type retentionChecker struct {
	keep time.Duration // the retention

	mu    sync.Mutex
	sent  [][]time.Time // by partition and offset; guarded by mu, like all below
	start []int         // by partition: the first offset that was there when somebody last looked
}

func newAges(partitions int, keep time.Duration) *retentionChecker {
	return &retentionChecker{keep: keep, sent: make([][]time.Time, partitions), start: make([]int, partitions)}
}

// published notes when the next record of a partition was sent.
func (a *retentionChecker) published(part int, sent time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sent[part] = append(a.sent[part], sent)
}

// look notes where a partition begins, and returns an error if a record was removed too early and how many are gone since the last look. A
// leader stamps a record after it was sent, so that this judges none too strictly.
func (a *retentionChecker) look(part, start int, now time.Time) (removed int, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	removed = start - a.start[part]
	if removed <= 0 || start > len(a.sent[part]) { // an older answer, or the newest record is not answered yet
		return 0, nil
	}
	a.start[part] = start
	if age := now.Sub(a.sent[part][start-1]); age < a.keep {
		err = fmt.Errorf("partition %d: offset %d was removed %v after it was sent, the retention is %v", part, start-1, age.Round(time.Millisecond), a.keep)
	}
	return removed, err
}

// left returns an error while a record is there that was sent before some moment.
func (a *retentionChecker) left(before time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for part, start := range a.start {
		if start < len(a.sent[part]) && a.sent[part][start].Before(before) {
			return fmt.Errorf("partition %d: offset %d is there and %v old, the retention is %v", part, start,
				time.Since(a.sent[part][start]).Round(time.Millisecond), a.keep)
		}
	}
	return nil
}
