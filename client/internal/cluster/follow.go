package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ErrMoved ends a session because leaders have changed. The next one begins at once.
var ErrMoved = errors.New("the partition has another leader")

// unknownTopicAttempts is how often a broker may deny a partition that the image has: it may lag behind
// the broker the image came from.
const unknownTopicAttempts = 40

// internalAttempts is how many sessions without progress may end by a defect of a broker before it counts as an answer. A broker that
// panics over one request ends its connection, and with it the streams of everybody else on it: they are tried again, in a
// producer's case with the same sequences, and only who meets the defect each time is told.
const internalAttempts = 5

// A broker that does not relay to a leader says so promptly. One that first waited for a leader, as all do after they were restarted, is asked
// relayAttempts times before a connection of its own is worth its price. A connection that has already served
// the stream shows that its broker has not restarted, so that broker is probably cut off from the leader.
const (
	promptly      = time.Second
	relayAttempts = 3
)

// maxMoveDelay is the period over which a fleet moves its quiet relayed sessions to direct connections.
const maxMoveDelay = time.Minute

// Session is one stream's life on the leader of a partition. It ends when ctx does, which also happens
// when the leader changes. progress tells that something was achieved, so that the next attempt comes
// at once.
type Session func(ctx context.Context, cn *conn.Conn, l Leader) (progress bool, err error)

// Follow describes what to follow.
type Follow struct {
	Partition protocol.TopicPartition
	Replica   protocol.BrokerID // stay with this broker, whoever leads
	Broker    protocol.BrokerID // likewise, but another broker may relay the session to it
	// Nearest runs the sessions on the nearest usable replica: one in Config.Zone, or else the one with the lowest
	// round-trip time. A replica that fails a session is avoided for a while, and if none is left, the leader serves.
	// Leader.AnyReplica tells the session which it is. A replica may be behind the one before it, so a session must say
	// where it was (an offset or a least revision).
	Nearest bool
	// Unlisted says that Partition is from the metadata of Replica, which may differ from the image.
	Unlisted bool
	// Stay is for sessions that should not be moved, since that may end a consumer's assignment. They begin on the
	// leader if it can be reached soon, and otherwise stay relayed for as long as that works.
	Stay bool
	// May is what the sessions need a right to: if the topic is not there any more, that may have been taken away. nil: it was deleted.
	May *wire.ExplainAccess
	// Hold, if set, is called after each session, and holds the next one back for as long as that would have nothing to do.
	Hold func(ctx context.Context)
	// OnRetry is told of each failed session and of its attempt since the last progress.
	OnRetry func(attempt int, err error)
	// OnWait is told why nothing can be tried at the moment; for error texts.
	OnWait func(reason error)

	choice *replicaChoice // with Nearest; it sets Replica for each session
}

func (f *Follow) gone(image *Image) bool { return !f.Unlisted && !image.Has(f.Partition) }

// recheck returns a channel for when to choose a replica again although no news has come, or nil without Nearest.
func (f *Follow) recheck() <-chan time.Time {
	if f.choice == nil {
		return nil
	}
	return time.After(replicaRetry)
}

// tryOtherReplica reports whether a session on the nearest replica has failed in a way that another replica might not.
// Only the leader's refusal is final.
func (f *Follow) tryOtherReplica(progress bool, err error) bool {
	if f.choice == nil || f.Replica == 0 || errors.As(err, new(*stopError)) {
		return false
	}
	if errors.Is(err, protocol.ErrNoQuorum) && !f.choice.isStale(f.Replica) {
		f.choice.stale[f.Replica] = time.Now()
		return true
	}
	if progress && !terminal(err) {
		return false
	}
	f.choice.avoid(f.Replica)
	return true
}

// stopError ends Follow.
type stopError struct{ err error }

func (e *stopError) Error() string { return e.err.Error() }
func (e *stopError) Unwrap() error { return e.err }

// Stop wraps an error of a session after which it makes no sense to go on, also when the session's context has ended meanwhile: a
// reader that has everything would begin anew on the next leader, without what it has not handed out yet.
func Stop(err error) error { return &stopError{err} }

// retryError is tried again whatever its code says.
type retryError struct{ err error }

func (e *retryError) Error() string { return e.err.Error() }
func (e *retryError) Unwrap() error { return e.err }

// Retry wraps an error of a session that another attempt may mend though its code says otherwise.
func Retry(err error) error { return &retryError{err} }

// terminal is the one place that decides whether a session may be tried again.
func terminal(err error) bool {
	if _, ok := errors.AsType[*stopError](err); ok {
		return true
	}
	if _, ok := errors.AsType[*retryError](err); ok {
		return false
	}
	var pe *protocol.Error
	return errors.As(err, &pe) && !pe.Code.Retryable()
}

// Run keeps a session on the partition's leader until ctx ends or a session ends for good.
func (c *Cluster) Run(ctx context.Context, f Follow, session Session) error {
	defer c.KeepStandby()()
	defer c.trackPartition(f.Partition)()
	var b backoff
	denied, defects := 0, 0
	var broken, served *conn.Conn // of the last defect, and of the last progress
	if f.Nearest {
		f.choice = &replicaChoice{c: c, tp: f.Partition, stale: make(map[protocol.BrokerID]time.Time)}
	}
	for first := true; ; first = false {
		if !first && f.Hold != nil {
			f.Hold(ctx)
		}
		cn, l, changed, err := c.await(ctx, &f)
		if err != nil {
			return err
		}
		began := time.Now()
		progress, err := c.session(ctx, &f, cn, l, session)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if progress {
			b.reset()
			denied, defects, served = 0, 0, cn
		}
		if isInternal(err) && (cn != broken || cn.Err() == nil) { // one that a defect has ended gives it to each session that still begins on it
			defects++
			broken = cn
		}
		if errors.Is(err, ErrMoved) || f.tryOtherReplica(progress, err) {
			continue
		}
		if isUnauthorized(err) { // the token was revoked, and may be replaced; or the leader takes no more the one that the broker that relays took
			cn.Renew(ctx)
			err = Retry(err)
		}
		if isUnknownTopic(err) && denied < unknownTopicAttempts {
			c.recheck(ctx, cn)
			denied++
		} else if terminal(err) && (!isInternal(err) || defects > internalAttempts) {
			if stop, ok := errors.AsType[*stopError](err); ok {
				return stop.err
			}
			return err
		}
		c.learn(f.Partition, err)
		c.doubtSite(&b, err)
		var dialled <-chan struct{}
		if !progress {
			dialled = c.unrelayed(&f, cn, l, err, cn == served || time.Since(began) < promptly || b.attempts >= relayAttempts)
		}
		delay := b.next()
		if f.OnRetry != nil {
			f.OnRetry(b.attempts, err)
		}
		free := c.WatchLeaders()
		err = sleep(ctx, delay, changed, dialled)
		free()
		if err != nil {
			return err
		}
	}
}

// await waits until there is a leader, or the wanted replica, and a connection to it.
func (c *Cluster) await(ctx context.Context, f *Follow) (*conn.Conn, Leader, <-chan struct{}, error) {
	for {
		l, changed := c.Leader(f.Partition)
		if image, _ := c.Image(); f.gone(image) { // one that is deleted after this look closes changed
			if err := c.ExplainMissing(ctx, f.Partition, f.May, f.OnWait); err != nil {
				return nil, Leader{}, nil, err
			}
			continue
		}
		var up, live <-chan struct{}
		if f.choice != nil {
			_, live = c.connected()
			f.Replica = f.choice.choose(ctx)
		}
		if fixed := cmp.Or(f.Replica, f.Broker); fixed != 0 {
			l.Broker, l.AnyReplica = fixed, f.Replica != 0
		}
		if f.choice != nil {
			l.Stale = f.choice.isStale(f.Replica)
			l.Current, f.choice.onStale = l.AnyReplica && !l.Stale, l.Stale
		}
		why := protocol.Errorf(protocol.CodeUnavailable, "partition %s has no leader", f.Partition)
		if l.Broker != 0 {
			cn, ch, err := c.path(ctx, f, l.Broker, changed)
			if cn != nil {
				return cn, l, changed, nil
			}
			up = ch
			if err == nil {
				err = errors.New("connecting")
			}
			why.Message = fmt.Sprintf("broker %d leads partition %s: %v", l.Broker, f.Partition, err)
			if f.Replica != 0 || f.Broker != 0 {
				why.Message = fmt.Sprintf("broker %d: %v", l.Broker, err)
			}
		}
		if f.OnWait != nil {
			f.OnWait(why)
		}
		free := c.WatchLeaders()
		select {
		case <-changed:
		case <-up:
		case <-live:
		case <-f.recheck():
		case <-ctx.Done():
		case <-c.ctx.Done():
		}
		free()
		if ctx.Err() != nil {
			return nil, l, nil, context.Cause(ctx)
		}
		if c.ctx.Err() != nil {
			return nil, l, nil, context.Cause(c.ctx)
		}
	}
}

// session runs one session and ends it when the leader moves or the connection ends.
func (c *Cluster) session(
	ctx context.Context, f *Follow, cn *conn.Conn, l Leader, session Session,
) (bool, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		c.watch(ctx, cancel, f, cn, l.Broker)
	}()
	progress, err := session(ctx, cn, l)
	if cause := context.Cause(ctx); cause != nil && !errors.As(err, new(*stopError)) {
		err = cause // what the session returned is only its echo
	}
	cancel(nil)
	<-watched
	if err == nil {
		err = errors.New("stream ended")
	}
	return progress, err
}

// watch ends the context of a session with a broker when that is not the right one any more, or when there is a better way to it. One that is
// relayed goes on when the leader moves: the relay ends it.
func (c *Cluster) watch(ctx context.Context, cancel context.CancelCauseFunc, f *Follow, cn *conn.Conn, to protocol.BrokerID) {
	var leisure <-chan time.Time
	for {
		l, changed := c.Leader(f.Partition)
		relayed := cn.Broker() != to
		if fixed := cmp.Or(f.Replica, f.Broker); fixed != 0 {
			l.Broker = fixed
		}
		image, newImage := c.Image()
		if f.choice == nil {
			newImage = nil
		}
		better, other := c.better(f, l.Broker, cn)
		if better == atLeisure && c.electing(to) > 0 {
			better = atOnce
		}
		if better == atOnce || (!relayed && l.Broker != to) || f.gone(image) || f.choice != nil && f.choice.outdated(f.Replica) {
			cancel(ErrMoved)
			return
		}
		if better == stay {
			leisure = nil
		} else if leisure == nil {
			leisure = time.After(rand.N(maxMoveDelay))
		}
		select {
		case <-leisure:
			cancel(ErrMoved)
			return
		case <-changed:
		case <-other:
		case <-newImage:
		case <-f.recheck():
		case <-cn.Done():
			cancel(fmt.Errorf("connection to broker %d: %w", cn.Broker(), cn.Err()))
			return
		case <-c.ctx.Done():
			cancel(context.Cause(c.ctx))
			return
		case <-ctx.Done():
			return
		}
	}
}

// learn takes the hint out of a refusal, or has the brokers asked if there is none.
func (c *Cluster) learn(tp protocol.TopicPartition, err error) {
	var pe *protocol.Error
	if !errors.As(err, &pe) || pe.Code != protocol.CodeNotLeader {
		return
	}
	before, _ := c.Leader(tp)
	c.Observe(tp, Leader{Broker: pe.Leader, Epoch: pe.Epoch})
	if now, _ := c.Leader(tp); now == before {
		wait.Signal(c.lost)
	}
}

func isInternal(err error) bool {
	var pe *protocol.Error
	return errors.As(err, &pe) && pe.Code == protocol.CodeInternal
}

func isUnauthorized(err error) bool {
	var pe *protocol.Error
	return errors.As(err, &pe) && pe.Code == protocol.CodeUnauthorized
}

func isUnknownTopic(err error) bool {
	return errors.Is(err, protocol.ErrTopicNotFound) || errors.Is(err, protocol.ErrPartitionUnknown)
}

// recheck asks the broker that denied a partition for its image: if its version is the newest, the
// partition is gone, and Image says so from now on.
func (c *Cluster) recheck(ctx context.Context, cn *conn.Conn) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_ = c.Refresh(ctx, cn) // its failure means only that the next attempt decides
}
