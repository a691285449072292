package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// watchStaleAfter is how long a stream may take to reach the end of a current replica before its watchers report
// WatchStale.
const watchStaleAfter = 5 * time.Second

// watchStream keeps one consume stream open for some cursors of a partition, which are all in its phase. It ends with
// its last cursor. It is guarded by watchGroup.mu.
type watchStream struct {
	g         *watchGroup
	partition protocol.Partition
	phase     watchPhase
	cursors   map[*watchCursor]struct{}
	matcher   keyfilter.Matcher[*watchCursor]
	matched   []*watchCursor // scratch space
	weight    int
	next      protocol.Offset    // everything below has been offered to the cursors
	stop      context.CancelFunc // nil until the stream starts
	kick      chan struct{}      // for the writer; holds one
	overdue   *time.Timer        // nil while the stream is current, or has been reported as stale
	lastErr   error              // why nothing arrives at the moment

	atEnd   bool // it has reached the end of the log, and has not failed since
	slow    bool // it has had to wait for its only watcher
	split   bool // it is a half of a stream that was refused
	atLimit bool // that refusal was for a limit, which merging would exceed again
	confirm bool // a leader has refused the offset, but may have been deposed; a majority must confirm its log

	// These describe the latest session.
	endSession   context.CancelCauseFunc
	replica      cluster.Leader
	openedWeight int
	end          protocol.Offset // of the log at the opening; noEnd once it is reached
	owed         int             // credit
	wasted       int             // bytes that came for cursors which have left
}

func (g *watchGroup) newStream(p protocol.Partition, phase watchPhase) *watchStream {
	s := &watchStream{g: g, partition: p, phase: phase, cursors: make(map[*watchCursor]struct{}), kick: make(chan struct{}, 1)}
	g.streams[p] = append(g.streams[p], s)
	s.startTimer()
	return s
}

func (s *watchStream) add(c *watchCursor) {
	c.detach()
	c.stream, s.cursors[c], s.weight = s, struct{}{}, s.weight+c.w.weight
	s.matcher.Add(c, c.w.filters...)
}

func (s *watchStream) remove(c *watchCursor) {
	delete(s.cursors, c)
	s.matcher.Remove(c, c.w.filters...)
	s.weight -= c.w.weight
	if len(s.cursors) > 0 {
		if s.weight < s.openedWeight/2 { // the broker still holds the filters of those that have left
			s.endSession(cluster.ErrMoved)
		}
		return
	}
	s.g.streams[s.partition] = slices.DeleteFunc(s.g.streams[s.partition], func(other *watchStream) bool { return other == s })
	s.stopTimer()
	if s.stop != nil {
		s.stop()
	}
}

func (s *watchStream) startTimer() {
	if s.overdue != nil {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(watchStaleAfter, func() {
		s.g.mu.Lock()
		defer s.g.mu.Unlock()
		if s.overdue == timer {
			s.overdue = nil
			for c := range s.cursors {
				c.setStale(true)
			}
		}
	})
	s.overdue = timer
}

func (s *watchStream) stopTimer() {
	if s.overdue != nil {
		s.overdue.Stop()
		s.overdue = nil
	}
}

func (s *watchStream) start() {
	ctx, cancel := context.WithCancel(context.Background())
	s.stop = cancel
	s.g.wg.Go(func() { s.run(ctx) })
}

func (s *watchStream) tp() protocol.TopicPartition {
	return protocol.TopicPartition{Topic: s.g.topic, Partition: s.partition}
}

func (s *watchStream) setLastErr(err error) {
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	s.lastErr = err
}

// run opens sessions until the last cursor has left, or a leader refuses the stream.
func (s *watchStream) run(ctx context.Context) {
	g := s.g
	err := g.c.cluster.Run(ctx, cluster.Follow{
		Partition: s.tp(), Nearest: g.nearest, Stay: true,
		May:    &wire.ExplainAccess{Role: protocol.RoleConsume, Topic: g.name},
		OnWait: s.setLastErr,
		OnRetry: func(attempt int, err error) {
			s.setLastErr(err)
			g.c.retried(RetryEvent{What: "consume", Topic: g.name, Partition: s.partition, Attempt: attempt, Err: err})
		},
	}, s.session)
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.schedule(s.partition)
	s.atEnd, s.slow = false, false // so that nothing else moves its cursors
	lost, atLimit := errors.Is(err, ErrOffsetOutOfRange), errors.Is(err, ErrLimitExceeded)
	// The cause may be a cursor that has left.
	shared := len(s.cursors) > 1 || len(s.cursors) == 1 && s.weight < s.openedWeight
	refused := lost || atLimit || errors.Is(err, ErrForbidden)
	if shared && refused {
		g.bisect(s, atLimit)
	}
	for c := range s.cursors {
		if lost {
			c.w.reset()
		} else {
			c.w.fail(fmt.Errorf("partition %d: %w", s.partition, g.c.closedOr(err)))
		}
	}
}

// session is one stream on the wire.
func (s *watchStream) session(ctx context.Context, cn *conn.Conn, replica cluster.Leader) (bool, error) {
	progress, err := s.consume(ctx, cn, replica)
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	if len(s.cursors) == 0 {
		return progress, err
	}
	s.startTimer()
	s.atEnd = s.atEnd && errors.Is(err, cluster.ErrMoved)
	switch {
	case errors.Is(err, protocol.ErrOverloaded):
		s.g.economise()
	case errors.Is(err, ErrOffsetOutOfRange) && !replica.AnyReplica && !s.confirm:
		s.confirm, err = true, cluster.ErrMoved
	}
	return progress, err
}

func (s *watchStream) consume(ctx context.Context, cn *conn.Conn, replica cluster.Leader) (progress bool, _ error) {
	release, err := cn.AdmitReader()
	if err != nil {
		return false, err
	}
	defer release()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	st, err := cn.OpenStream(ctx)
	if err != nil {
		return false, err
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	defer st.Abort()
	defer cn.Consume()()
	defer context.AfterFunc(ctx, st.Abort)()
	open := s.openFrame(replica, cancel)
	if err = context.Cause(ctx); err == nil { // otherwise it may have no cursors, and thus no filters
		err = openConsume(st, open, cancel, s.accept)
	}
	if err == nil {
		writer.Go(func() { cancel(writeFrames(ctx, st, s.kick, s.credit)) })
	}
	for err == nil { // it never waits for a watcher, because unread data would hold up the whole connection
		var kind protocol.Kind
		var body []byte
		kind, body, err = st.NextOwned()
		if err == nil {
			s.g.c.cluster.Used(cn, s.tp(), replica, 1, len(body))
			err = s.handle(kind, body)
		}
		progress = progress || err == nil
	}
	cancel(err)
	return progress, context.Cause(ctx)
}

func (s *watchStream) openFrame(replica cluster.Leader, endSession context.CancelCauseFunc) *wire.ConsumeOpen {
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	s.endSession, s.replica, s.openedWeight, s.owed, s.wasted = endSession, replica, s.weight, 0, 0
	keys := &wire.KeySelection{Latest: s.phase <= watchValues, NeedsTombstones: true, Since: noEnd}
	from := noEnd
	for c := range s.cursors {
		c.watchProgress = c.progress()
		from, keys.Since, keys.Filters = min(from, c.next), min(keys.Since, c.since), append(keys.Filters, c.w.filters...)
	}
	o := &wire.ConsumeOpen{
		ChecksSkipped: true,
		Topic:         s.g.topic, Partition: s.partition, CreditBytes: watchCredit, Keys: keys, Sparse: true,
		AnyReplica: replica.AnyReplica, Current: replica.Current,
		StopAtEnd: s.confirm, // which makes a leader ask the majority
	}
	switch s.phase {
	case watchFromStart:
		o.From.Kind = wire.FromEarliest
	case watchFromEnd:
		o.From.Kind = wire.FromLatest
	default:
		o.From = wire.From{Kind: wire.FromOffset, Value: uint64(from)}
	}
	return o
}

func (s *watchStream) accept(ok *wire.ConsumeOpenOK) error {
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	gaps := ok.Skipped.Gaps()
	for c := range s.cursors {
		if s.hasBegun() && ok.View != 0 && ok.View != c.view { // it has followed another bucket, or had other rights
			c.w.reset()
		}
	}
	for c := range s.cursors {
		if g, lost := gaps.Lost(max(c.next, c.since)); lost { // the broker has checked only the lowest cursor
			return protocol.Errorf(protocol.CodeOffsetOutOfRange, "a recovery has lost the changes from offset %d on", g.From)
		}
		if !s.replica.AnyReplica { // the partition may have lost records
			c.floor = min(c.floor, ok.Next)
		}
		if needed := max(c.next, c.since, c.floor); needed > ok.Next {
			return protocol.Errorf(protocol.CodeOffsetOutOfRange, "the log ends at offset %d, but the client has seen %d", ok.Next, needed)
		}
		if s.phase == watchChanges && c.next < ok.Next && injected.Bug("bug.watch-resumes-at-end") {
			c.next = ok.Next
		}
	}
	if !s.hasBegun() {
		first := watchProgress{phase: watchValues, next: ok.From, since: ok.Next, view: ok.View}
		if s.phase == watchFromEnd {
			first = watchProgress{phase: watchChanges, next: ok.From, view: ok.View}
		}
		for c := range s.cursors {
			c.watchProgress = first
		}
		s.phase = first.phase
	}
	s.next, s.end, s.lastErr = ok.From, ok.Next, nil
	return s.checkEnd()
}

// hasBegun reports whether the cursors have offsets.
func (s *watchStream) hasBegun() bool { return s.phase == watchValues || s.phase == watchChanges }

// checkEnd tells the cursors when the session has caught up.
func (s *watchStream) checkEnd() error {
	if s.phase != watchChanges || s.next < s.end {
		return nil
	}
	s.end, s.atEnd = noEnd, true
	s.stopTimer()
	for c := range s.cursors {
		c.reachEnd(s.replica.Stale)
	}
	s.g.schedule(s.partition)
	if s.confirm { // the broker ends this session here
		s.confirm = false
		return cluster.ErrMoved
	}
	return nil
}

func (s *watchStream) handle(kind protocol.Kind, body []byte) (err error) {
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	switch kind {
	case protocol.KindDeliver:
		err = s.deliver(body)
	case protocol.KindGap:
		var m wire.Gap
		err = decodeThen(&m, body, func() { s.next = max(s.next, m.To) })
	case protocol.KindCaughtUp:
		s.phase = watchChanges
		for c := range s.cursors {
			c.phase = watchChanges
		}
	default:
		err = conn.Unexpected(kind, body, protocol.KindDeliver)
	}
	if err != nil {
		return err
	}
	return s.checkEnd()
}

func (s *watchStream) deliver(body []byte) error {
	_, rest, err := wire.ParseDeliverHeader(body)
	for s.owed += len(rest); len(rest) > 0 && err == nil; {
		var b []byte
		b, rest, err = batch.Split(rest)
		if err == nil {
			err = s.deliverBatch(b)
		}
	}
	switch {
	case err != nil:
		return cluster.Retry(fmt.Errorf("delivery: %w", err))
	case s.wasted > watchCredit && s.weight < s.openedWeight:
		return cluster.ErrMoved
	case s.owed >= watchCredit/4:
		wait.Signal(s.kick)
	}
	return nil
}

func (s *watchStream) deliverBatch(b []byte) error {
	h, err := batch.Check(b, protocol.MaxBatchBytesLimit)
	if err != nil {
		return err
	}
	if h.BaseOffset > s.next || h.Next() <= s.next {
		return fmt.Errorf("got records %d to %d, expected %d", h.BaseOffset, h.Next()-1, s.next)
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return err
	}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		s.next = max(s.next, it.Offset())
		s.dispatch(&h, it.Offset(), &r)
	}
	if it.Err() == nil {
		s.next = h.Next()
	}
	return it.Err()
}

// dispatch offers a record to the cursors that it matches.
func (s *watchStream) dispatch(h *batch.Header, offset protocol.Offset, r *batch.Record) {
	s.matcher.Match(r, func(c *watchCursor) { s.matched = append(s.matched, c) })
	size := batch.EncodedSize(r)
	if len(s.matched) == 0 {
		s.wasted += size
		return
	}
	// A buffered event must not keep the whole frame, which has the records of other watchers too.
	m := new(messageOf(s.g.name, s.tp(), h, offset, r))
	m.Key, m.Value = bytes.Clone(m.Key), bytes.Clone(m.Value)
	for i := range m.Headers {
		m.Headers[i].Value = bytes.Clone(m.Headers[i].Value)
	}
	for _, c := range s.matched {
		c.push(m, size+watchEventOverhead)
	}
	clear(s.matched)
	s.matched = s.matched[:0]
}

// credit appends the credit that is due, unless the stream has only one cursor and that is full.
func (s *watchStream) credit(out []byte) ([]byte, time.Duration, bool) {
	s.g.mu.Lock()
	defer s.g.mu.Unlock()
	if len(s.cursors) == 1 {
		for c := range s.cursors {
			if c.buffered >= watchBufferBytes {
				s.slow = true
				s.g.schedule(s.partition)
				return out, time.Hour, false
			}
		}
	}
	if s.owed > 0 {
		out, s.owed = wire.AppendFrame(out, protocol.KindCredit, &wire.Credit{Bytes: uint32(s.owed)}), 0
	}
	return out, time.Hour, false
}
