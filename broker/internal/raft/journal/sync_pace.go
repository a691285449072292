package journal

import (
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

const (
	loneBytes  = 16 << 10 // the largest entry of a lone round
	loneRounds = 4        // in a row show that writers do not overlap
	briefSync  = time.Millisecond
)

// syncPace decides whether a sync first hands its goroutine's processor to another thread. Concurrent writers need that, so that
// their next round is prepared meanwhile. While each round has one small entry and the disk is fast, that thread would find
// nothing to do, and waking it would cost an eighth of the broker's processor time. Both kinds of sync are equally durable.
type syncPace struct {
	lone int           // the latest synced rounds that had one small entry, up to loneRounds
	took time.Duration // by the latest sync
}

// observe notes a batch that is about to be synced.
func (p *syncPace) observe(b *batch) {
	entries, bytes := 0, 0
	for i := range b.records {
		entries += len(b.records[i].entries)
		bytes += int(b.records[i].length)
	}
	if entries == 1 && bytes <= loneBytes && len(b.spills) == 0 {
		p.lone = min(p.lone+1, loneRounds)
	} else {
		p.lone = 0
	}
}

func (p *syncPace) brief() bool { return p.lone == loneRounds && p.took < briefSync }

func (p *syncPace) datasync(f storefs.File) error {
	began := time.Now()
	defer func() { p.took = time.Since(began) }()
	if p.brief() {
		return storefs.BriefDatasync(f)
	}
	return f.Datasync()
}
