package backend

import (
	"cmp"
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/policydefaults"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The epochs with which a request opens and closes a share session.
const (
	ShareEpochOpen  = 0
	ShareEpochClose = -1
)

// The refusals of a share session.
const (
	ErrNoShareSession    GroupError = "the member has no share session on this broker"
	ErrShareSessionEpoch GroupError = "the share session is in another epoch"
	ErrShareSessionLimit GroupError = "the broker has no memory for a further or larger share session"
	ErrNotAcquired       GroupError = "the member does not hold all of the records, perhaps because their locks have expired"
)

const (
	// shareSessionGrace is how long a session accepts acknowledgements after its connection has ended. A client that stops
	// may drop the connection to interrupt a fetch, and then send its last acknowledgements over another.
	shareSessionGrace = time.Second
	// shareCommitWait bounds the wait for the commit of a new subscription, of grants and of verdicts.
	shareCommitWait = 5 * time.Second
	// The estimated memory of a session or of one of its workers, and of one of its partitions.
	shareWorkerBytes    = 2 << 10
	sharePartitionBytes = 64
)

// ShareRequest is one request of a share session.
type ShareRequest struct {
	Member      string
	Epoch       int32
	Add, Forget []protocol.TopicPartition
	// Acks are ascending and do not overlap. They need only From, Count and Verdict.
	Acks map[protocol.TopicPartition][]wire.Settlement

	MaxRecords, MaxBytes int // the request fetches nothing unless MaxRecords is positive
	MaxWait              time.Duration
}

// ShareResponse is the result of a [ShareRequest].
type ShareResponse struct {
	Partitions map[protocol.TopicPartition]*SharePartition
	Lease      time.Duration // the shortest of the session's subscriptions
	Throttle   time.Duration
	Reserved   int // of the budget of deliveries; the listener must release it
}

// SharePartition is one partition of a [ShareResponse].
type SharePartition struct {
	Err, AckErr   error
	Jobs          []ShareJob // in the order in which they were granted
	LogAppendTime bool
}

// ShareJob is a record that is leased to a member.
type ShareJob struct {
	batch.Record
	Source  *batch.Header // shared by records that fit in one batch
	Offset  protocol.Offset
	Attempt uint32
}

// Partition returns the entry of a partition, which it adds if necessary.
func (r *ShareResponse) Partition(tp protocol.TopicPartition) *SharePartition {
	if r.Partitions[tp] == nil {
		r.Partitions[tp] = new(SharePartition)
	}
	return r.Partitions[tp]
}

// shareSession is a member's use of this broker, with one polling worker for each topic.
type shareSession struct {
	ShareGroup // as the connection that has opened the session sees it
	key        shareKey
	ctx        context.Context // ends when the session is closed or replaced
	end        context.CancelFunc
	connected  context.Context

	turn        chan struct{}                              // holds a token during a request, and guards the following
	epoch       int32                                      // of the next request
	partitions  map[protocol.TopicPartition]protocol.Epoch // the leadership in which each was last fetched
	workers     map[protocol.TopicID]*shareWorker
	charged     int
	recordBytes int // the average of the last fetch
	// recordLimit bounds the next fetch unless it is zero. It is one after two isolated records in a row and then
	// doubles, so that a series of such records does not lease and give back a full fetch for each.
	recordLimit int
	isolated    bool // the previous fetch delivered a last attempt alone
}

// Exchange applies a member's acknowledgements and leases further records to it. The context must end with the client's
// connection and no sooner, because a session that the request opens lasts as long.
func (g ShareGroup) Exchange(ctx context.Context, r *ShareRequest) (*ShareResponse, error) {
	s, err := g.session(ctx, r)
	if err != nil {
		return nil, err
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-s.ctx.Done():
		return nil, ErrNoShareSession
	case <-ctx.Done():
		return nil, ErrNoShareSession
	}
	switch {
	case s.ctx.Err() != nil, s.connected.Err() != nil && r.MaxRecords > 0:
		return nil, ErrNoShareSession
	case r.Epoch == ShareEpochClose:
		defer s.close()
	case r.Epoch != s.epoch:
		return nil, ErrShareSessionEpoch
	case !s.update(r):
		s.close()
		return nil, ErrShareSessionLimit
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	resp := &ShareResponse{Partitions: map[protocol.TopicPartition]*SharePartition{}}
	for tp, acks := range r.Acks {
		_, _, err := g.partition(tp)
		if w := s.workers[tp.Topic]; err == nil && w != nil {
			err = w.acknowledge(ctx, tp.Partition, acks)
		} else if err == nil {
			err = ErrNotAcquired
		}
		resp.Partition(tp).AckErr = err
	}
	if r.MaxRecords > 0 && r.Epoch != ShareEpochClose { // the verdicts and the grants can share a commit
		s.fetch(ctx, g, r, resp)
	}
	s.finish(ctx, r, resp)
	return resp, nil
}

// partition returns a partition that this broker leads and the client may consume as the group.
func (g ShareGroup) partition(tp protocol.TopicPartition) (*wire.TopicInfo, Leadership, error) {
	t, err := g.topic(TopicRef{ID: tp.Topic})
	if err != nil {
		return nil, Leadership{}, err
	}
	l, err := g.p.b.leadership(t, tp.Partition)
	return t, l, err
}

// session finds or opens the session of a request.
func (g ShareGroup) session(ctx context.Context, r *ShareRequest) (*shareSession, error) {
	b, key := g.p.b, g.key(r.Member)
	b.shares.mu.Lock()
	old := b.shares.sessions[key]
	if r.Epoch != ShareEpochOpen {
		if b.shares.mu.Unlock(); old == nil {
			return nil, ErrNoShareSession
		}
		return old, nil
	}
	s := &shareSession{
		ShareGroup: g, key: key, connected: ctx, turn: make(chan struct{}, 1),
		partitions: map[protocol.TopicPartition]protocol.Epoch{}, workers: map[protocol.TopicID]*shareWorker{},
	}
	s.ctx, s.end = context.WithCancel(b.ctx)
	b.shares.sessions[key] = s
	b.shares.mu.Unlock()
	if old != nil {
		old.interrupt()
	}
	b.wg.Go(func() {
		select {
		case <-s.ctx.Done():
		case <-ctx.Done():
			wait.For(s.ctx, shareSessionGrace)
		}
		s.interrupt()
	})
	return s, nil
}

// interrupt ends the current request, if any, and closes the session.
func (s *shareSession) interrupt() {
	s.end()
	s.turn <- struct{}{}
	s.close()
	<-s.turn
}

// close releases the member's records. It needs the turn, and may be repeated.
func (s *shareSession) close() {
	s.end()
	for _, w := range s.workers {
		w.close()
	}
	clear(s.workers)
	s.charge(0)
	table := &s.p.b.shares
	table.mu.Lock()
	defer table.mu.Unlock()
	if table.sessions[s.key] == s {
		delete(table.sessions, s.key)
	}
}

// update advances the epoch and changes the partitions. It reports whether the session still fits in the budget.
func (s *shareSession) update(r *ShareRequest) bool {
	s.epoch = nextShareEpoch(s.epoch)
	for _, tp := range r.Add {
		if _, known := s.partitions[tp]; !known {
			s.partitions[tp] = 0
		}
	}
	for _, tp := range r.Forget {
		delete(s.partitions, tp)
	}
	return s.charge((1+max(len(s.topicSet()), len(s.workers)))*shareWorkerBytes + len(s.partitions)*sharePartitionBytes)
}

func (s *shareSession) topicSet() map[protocol.TopicID]bool {
	all := map[protocol.TopicID]bool{}
	for tp := range s.partitions {
		all[tp.Topic] = true
	}
	return all
}

func (s *shareSession) charge(size int) bool {
	pool := s.p.b.cfg.Budgets.KafkaGroups
	if size > s.charged && !pool.Fits(s.holder(), size-s.charged) {
		return false
	}
	pool.ForceAcquire(s.holder(), max(0, size-s.charged))
	pool.Release(s.holder(), max(0, s.charged-size))
	s.charged = size
	return true
}

// finish waits until the verdicts of a request are committed, and closes the workers that are no longer needed.
func (s *shareSession) finish(ctx context.Context, r *ShareRequest, resp *ShareResponse) {
	ctx, cancel := context.WithTimeout(ctx, shareCommitWait)
	defer cancel()
	for tp := range r.Acks {
		if w, out := s.workers[tp.Topic], resp.Partition(tp); w != nil {
			err := w.awaitSettled(ctx)
			out.AckErr = cmp.Or(out.AckErr, err, w.refused[tp.Partition])
		}
	}
	fetched := s.topicSet()
	for id, w := range s.workers {
		lease := w.lease()
		resp.Lease = min(cmp.Or(resp.Lease, lease), lease)
		clear(w.refused)
		if w.forgetExpired(); !fetched[id] && len(w.held) == 0 || s.p.b.cfg.Meta.Deleted(id) {
			w.close()
			delete(s.workers, id)
		}
	}
	resp.Lease = cmp.Or(resp.Lease, policydefaults.Lease)
}
