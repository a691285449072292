package queue

import (
	"math"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
)

const (
	// noOffset is above every offset.
	noOffset = protocol.Offset(math.MaxUint64)
	// maxSummaryLag is how many records the summary reads to catch up with a queue.
	maxSummaryLag = 1000
)

// logSummary reads and matches the newest records of a replica once for all its queues, and tells each which of them it
// must examine. The others are plain, and a queue deals with any number of them at once:
//
//	a queue with a key pattern   a record is plain if it does not match, and the queue passes over it
//	any other queue              a record is plain if it has no time, priority or target, and is simply ready
//
// An offset without a readable record is never plain. The summary takes at most 3 bits per offset and pattern, from the
// position of the slowest index on. It is safe for concurrent use.
type logSummary struct {
	mu        wait.Mutex // guards all fields, also those of the interests
	started   bool
	end       protocol.Offset // the records below it have been read
	missing   offsetset.Set
	interests map[string]*interest // by pattern, which may be empty
	matcher   keyfilter.Matcher[*interest]
	watch     logWatch
}

// interest is what the queues with one key pattern must examine.
type interest struct {
	pattern  string
	users    int
	from     protocol.Offset // nothing is known about the records below it
	offsets  offsetset.Set
	sleepers map[*queue]struct{}
}

// subscribe returns the interest for a pattern, which the caller must unsubscribe.
func (s *logSummary) subscribe(pattern string) *interest {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := s.interests[pattern]
	if in == nil {
		in = &interest{pattern: pattern, from: s.end, sleepers: map[*queue]struct{}{}}
		if s.interests == nil {
			s.interests = map[string]*interest{}
		}
		s.interests[pattern] = in
		if pattern != "" {
			s.matcher.Add(in, patternFilter(pattern))
		}
	}
	in.users++
	return in
}

// unsubscribe undoes subscribe. It ignores nil.
func (s *logSummary) unsubscribe(in *interest) {
	if in == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	in.users--
	if in.users > 0 {
		return
	}
	delete(s.interests, in.pattern)
	if in.pattern != "" {
		s.matcher.Remove(in, patternFilter(in.pattern))
	}
}

// classify returns the end of the run of records that begins at from, and whether they are plain. The log must have a
// record at from, and the run ends at limit at the latest.
func (s *logSummary) classify(cache *batchCache, in *interest, from, limit protocol.Offset) (to protocol.Offset, plain bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keepUpWith(cache.p, from)
	if from >= s.end {
		s.read(cache, limit)
	}
	switch {
	case from >= s.end:
		return limit, false
	case from < in.from:
		return min(in.from, limit), false
	}
	if next := s.nextToExamine(in, from); next > from {
		return min(next, s.end, limit), true
	}
	return min(max(in.offsets.NextAbsent(from), s.missing.NextAbsent(from)), limit), false
}

// nextToExamine returns the first offset from o on that is known not to be plain, or noOffset; mu is held.
func (s *logSummary) nextToExamine(in *interest, o protocol.Offset) protocol.Offset {
	return min(in.offsets.Next(o), s.missing.Next(o))
}

// keepUpWith makes sure that a queue at an offset need not wait while the summary reads the backlog of another; mu is
// held. The summary therefore begins at the end of the log.
func (s *logSummary) keepUpWith(p Partition, at protocol.Offset) {
	if !s.started {
		_, end := p.Bounds()
		s.started = true
		s.forgetLocked(end)
	}
	if at > s.end+maxSummaryLag {
		s.skipTo(at)
	}
}

// skipTo leaves it to each queue to read the records up to an offset; mu is held.
func (s *logSummary) skipTo(o protocol.Offset) {
	s.missing.AddRange(s.end, o)
	s.end = o
	for _, in := range s.interests {
		in.wake()
	}
}

// forget drops what is known of the records below an offset.
func (s *logSummary) forget(below protocol.Offset) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started {
		s.forgetLocked(below)
	}
}

func (s *logSummary) forgetLocked(below protocol.Offset) {
	s.end = max(s.end, below)
	s.missing.RemoveBelow(below)
	for _, in := range s.interests {
		in.from = max(in.from, below)
		in.offsets.RemoveBelow(below)
	}
}

// read adds the next batches below limit, and reports whether it has added any; mu is held.
func (s *logSummary) read(cache *batchCache, limit protocol.Offset) (added bool) {
	if start, _ := cache.p.Bounds(); start > s.end {
		s.forgetLocked(start)
	}
	for size := 0; s.end < limit && size < readBytes; added = true {
		p, err := cache.get(s.end)
		if err != nil { // Each queue deals with the error.
			s.skipTo(limit)
		}
		if p == nil {
			break
		}
		s.add(p)
		size += p.size()
	}
	return added
}

// add adds the rest of the batch that contains end; mu is held.
func (s *logSummary) add(p *decodedBatch) {
	unfiltered := s.interests[""]
	missingBelow := func(o protocol.Offset) {
		if o > s.end {
			s.missing.AddRange(s.end, o)
			unfiltered.wake()
		}
	}
	for o, r := range p.all {
		if o < s.end {
			continue
		}
		missingBelow(o)
		s.end = o + 1
		if unfiltered != nil && !isOrdinary(r) {
			unfiltered.add(o)
		}
		s.matcher.Match(r, func(in *interest) { in.add(o) })
	}
	missingBelow(p.header.Next())
	s.end = p.header.Next()
}

// isOrdinary reports whether a record is ready for every queue without a key pattern, and stays so.
func isOrdinary(r *batch.Record) bool {
	a := attr.Parse(r.Headers)
	timed := a.DeliverAt != 0 || a.ExpiresAt != 0
	return !timed && a.Priority == attr.DefaultPriority && !attr.IsResent(r.Headers)
}

func (in *interest) add(o protocol.Offset) {
	in.offsets.Add(o)
	in.wake()
}
