package seglog

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxAhead is how far a time may be ahead of a clock and still be believed, in milliseconds. Clocks of brokers differ by less.
const maxAhead = int64(10 * time.Second / time.Millisecond)

// segmentAge is what Date found out about a segment.
type segmentAge struct {
	next protocol.Offset // where the segment ended then; what came later is not dated
	born int64           // when its last batch was appended, by the monotonic clock of Date
	last int64           // the same, by the wall clock
}

// dated reports whether Date has looked at the segment since it grew.
func (s *segment) dated() bool { return s.dating.next == s.next }

// latest returns the time of the segment's last batch: as Date judged it, else as its leader did.
func (s *segment) latest() int64 {
	if s.dated() {
		return s.dating.last
	}
	return s.lastTime
}

// AppendAt is Append of a batch that its leader proposed at leaderMs. The stamp in b never goes back, so that after a clock was ahead
// once it stands still until that time has come. The log then finds the batch by leaderMs.
func (l *Log) AppendAt(b []byte, h batch.Header, leaderMs int64) error {
	l.writer.Lock()
	defer l.writer.Unlock()
	return l.append(b, &h, foundBy(&h, leaderMs))
}

// foundBy returns the time by which the log finds a batch.
func foundBy(h *batch.Header, leaderMs int64) int64 {
	if leaderMs < h.AppendTime-maxAhead {
		return leaderMs
	}
	return h.AppendTime
}

// goesBack reports whether a time needs a segment of its own: inside of one they are sorted.
func (s *segment) goesBack(time int64) bool { return s.size > 0 && time < s.lastTime-maxAhead }

// exceedsSpan reports whether a batch is too late for the active segment; see Options.SpanMillis.
func (l *Log) exceedsSpan(time int64) bool {
	if l.opts.SpanMillis == nil {
		return false
	}
	a, span := l.active(), l.opts.SpanMillis()
	return span > 0 && a.size > 0 && time > a.firstTime && uint64(time-a.firstTime) > span
}

// Date says what time it is: nowMs by the wall clock, upMs by a monotonic one. Each segment that has grown since the last call, and each
// that ends at or below again, is dated: its age is taken from the wall clock, or with arrived from when it came. From then on the age
// grows by the monotonic clock alone, whatever becomes of the other one.
func (l *Log) Date(nowMs, upMs int64, arrived bool, again protocol.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var newest []int64
	for i, s := range l.segments {
		if s.size == 0 || s.dated() && s.next > again {
			continue
		}
		if newest == nil {
			newest = l.newest(nowMs)
		}
		age := max(0, nowMs-newest[i])
		if arrived && s.next > again {
			age = 0
		}
		s.dating = segmentAge{next: s.next, born: upMs - age, last: newest[i]}
	}
}

// newest returns for each segment the latest time that its last batch can have been appended at. What is ahead of the clock was
// appended before the segments that follow it. mu is held.
func (l *Log) newest(nowMs int64) []int64 {
	out := make([]int64, len(l.segments))
	bound := nowMs
	for i := len(l.segments) - 1; i >= 0; i-- {
		s := l.segments[i]
		if s.size > 0 && s.lastTime-maxAhead <= nowMs {
			bound = s.lastTime
		}
		out[i] = bound
		if s.size > 0 && s.firstTime > 0 { // 0: its index did not tell
			bound = min(bound, s.firstTime)
		}
	}
	for i := 1; i < len(out); i++ {
		out[i] = max(out[i], out[i-1])
	}
	return out
}

// tooOld reports whether the segment's last batch is older than maxAgeMs; not before Date has seen it. 0 is no limit.
func (s *segment) tooOld(upMs int64, maxAgeMs uint64) bool {
	return maxAgeMs > 0 && maxAgeMs <= math.MaxInt64 && s.dated() && s.dating.born < upMs-int64(maxAgeMs)
}

// beginsTooOld is tooOld of the first batch. Wrong clocks can make it true too early, so it may seal a segment but never drop one.
func (s *segment) beginsTooOld(upMs int64, maxAgeMs uint64) bool {
	return s.size > 0 && s.tooOld(upMs+max(0, s.lastTime-s.firstTime), maxAgeMs)
}

// AppendTime returns when the batch that contains an offset was appended, Unix ms, by its stamp. It reads only headers.
func (l *Log) AppendTime(o protocol.Offset) (int64, error) {
	if o < l.Start() {
		return 0, l.outOfRange(o)
	}
	_, h, err := l.position(o)
	return h.AppendTime, err
}

// Ages is what Date has found out about the segments of a log.
type Ages struct{ segments []segmentAge }

// Ages returns the ages that SetAges gives to the same log after it has been opened again.
func (l *Log) Ages() (a Ages) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		if s.size > 0 && s.dated() {
			a.segments = append(a.segments, s.dating)
		}
	}
	return a
}

// SetAges dates the segments that have not grown since Ages. Later calls of Date must continue the same monotonic clock.
func (l *Log) SetAges(a Ages) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		i, found := slices.BinarySearchFunc(a.segments, s.next, func(age segmentAge, next protocol.Offset) int { return cmp.Compare(age.next, next) })
		if found && s.size > 0 {
			s.dating = a.segments[i]
		}
	}
}

// NextExpiry returns when, by the monotonic clock of Date, SealOld or RetentionPoint will next have work for these ages.
// An age of 0 is no limit. The result is math.MaxInt64 if they never will.
func (l *Log) NextExpiry(sealAgeMs, maxAgeMs uint64) int64 {
	const forever = math.MaxInt64 / 2
	l.mu.RLock()
	defer l.mu.RUnlock()
	due, active := int64(math.MaxInt64), l.active()
	if active.size > 0 && sealAgeMs > 0 && sealAgeMs < forever {
		due = active.dating.born - max(0, active.lastTime-active.firstTime) + int64(sealAgeMs)
	}
	oldest := slices.IndexFunc(l.segments, func(s *segment) bool { return s != active && s.next > l.Start() })
	if oldest >= 0 && maxAgeMs > 0 && maxAgeMs < forever {
		due = min(due, l.segments[oldest].dating.born+int64(maxAgeMs))
	}
	return due
}
