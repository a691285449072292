package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// attemptTimeout bounds one attempt of a request that may be repeated elsewhere. The broker itself waits
// up to this long for its metadata shard, and a broker that hangs is noticed by its pings.
const attemptTimeout = 5 * time.Second

// otherAnswers is how long RefreshAll waits for the other brokers once one has answered.
const otherAnswers = 200 * time.Millisecond

// Do sends a request to any broker and repeats it elsewhere until one answers, ctx ends, or the answer
// is an error that would be the same everywhere. unknown reports whether an attempt before the last one
// may have been carried out.
func (c *Cluster) Do(ctx context.Context, req *wire.Request) (resp *wire.Response, unknown bool, err error) {
	if d := c.cfg.RequestTimeout; d > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d)
		defer cancel()
	}
	var b backoff
	var last error
	for {
		list, changed := c.connected()
		rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
		for _, cn := range list {
			if ctx.Err() != nil {
				return nil, unknown, withLastErr(ctx, last) // nothing was sent
			}
			resp, err := c.try(ctx, cn, req)
			if err == nil {
				return resp, unknown, nil
			}
			if ctx.Err() != nil {
				return nil, true, withLastErr(ctx, err)
			}
			var pe *protocol.Error
			// The token was revoked while the request ran, and may have been replaced.
			sentAway := isUnauthorized(err) && cn.Err() != nil
			if errors.As(err, &pe) && !pe.Code.Retryable() && !sentAway {
				return nil, unknown, err
			}
			if pe == nil || sentAway || pe.Code.Outcome() == protocol.Unknown {
				unknown = true
			}
			last = err
			c.doubtSite(&b, err)
		}
		if len(list) == 0 {
			select {
			case <-changed:
				continue
			case <-ctx.Done():
			case <-c.ctx.Done():
				return nil, unknown, context.Cause(c.ctx)
			}
			last = cmp.Or(last, c.unreachable())
		}
		if sleep(ctx, max(b.next(), firstDelay), c.ctx.Done()) != nil {
			return nil, unknown, withLastErr(ctx, last)
		}
		if c.ctx.Err() != nil {
			return nil, unknown, context.Cause(c.ctx)
		}
	}
}

// withLastErr returns the context's error together with the last failure.
func withLastErr(ctx context.Context, last error) error {
	if last == nil || errors.Is(last, context.Cause(ctx)) {
		return ContextErr(ctx)
	}
	return fmt.Errorf("%w (%w)", ContextErr(ctx), last)
}

// ended adds the context's error to err if the context has ended.
func ended(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	return withLastErr(ctx, err)
}

// ContextErr returns why a caller's context has ended. The error matches context.Canceled or context.DeadlineExceeded,
// whatever cause the caller gave.
func ContextErr(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if err == nil || errors.Is(cause, context.Canceled) || errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// try sends a request on one connection, and applies any metadata in the response.
func (c *Cluster) try(caller context.Context, cn *conn.Conn, req *wire.Request) (*wire.Response, error) {
	timeout := attemptTimeout
	if req.CommitTransaction != nil {
		timeout = commitTimeoutFor(req.CommitTransaction)
	}
	ctx, cancel := context.WithTimeout(caller, timeout)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	go func() { // ends with ctx
		if c.awaitSilence(ctx, cn) {
			giveUp(conn.ErrSilent)
		}
	}()
	resp, err := cn.Request(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("broker %d: %w", cn.Broker(), ended(caller, err))
	}
	if resp.Metadata != nil {
		c.apply(resp.Metadata)
	}
	if changed := c.changedBy(req); changed != nil {
		// This broker already has the change, whereas the others and their pushes may lag.
		if m, err := cn.Request(ctx, changed); err == nil && m.Metadata != nil {
			c.apply(m.Metadata)
		}
	}
	return resp, nil
}

// awaitSilence returns true when a connection is silent and there are others, or false when ctx has ended.
func (c *Cluster) awaitSilence(ctx context.Context, cn *conn.Conn) bool {
	for {
		c.mu.Lock()
		p, changed := c.peerOf(cn), c.liveChanged
		silent := p != nil && p.silent && c.live() > 0
		c.mu.Unlock()
		if silent {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// changedBy returns a request for the metadata that another request has changed, or nil if it changes none.
func (c *Cluster) changedBy(req *wire.Request) *wire.Request {
	image, _ := c.Image()
	name := ""
	switch {
	case req.SetBrokerState != nil:
		return &wire.Request{Metadata: &wire.MetadataRequest{Named: true}}
	case req.DeleteTopic != nil:
		name = req.DeleteTopic.Name
	case req.AlterTopic != nil:
		name = req.AlterTopic.Name
	}
	if image == nil || image.byName[name] == nil {
		return nil
	}
	return c.metadataRequest([]string{name})
}

// DoOn sends a request to one broker. It repeats the request if the connection ends, for example because it was
// replaced, so the request must be idempotent. Another broker forwards it if this one is unreachable. ClusterStatus
// must show which brokers clients cannot reach, so it is forwarded only on a broker's machine, which needs no access to
// the client ports of the others.
func (c *Cluster) DoOn(
	ctx context.Context, id protocol.BrokerID, req *wire.Request,
) (*wire.Response, error) {
	if c.cfg.SeedsOnly {
		return c.doThroughSeed(ctx, id, req)
	}
	if (req.ClusterStatus == nil || slices.ContainsFunc(c.cfg.Seeds, isLocalSeed)) && c.outOfReach(ctx, id) {
		if resp := c.forward(ctx, id, req); resp != nil && resp.Error != nil {
			return nil, fmt.Errorf("broker %d: %w", id, resp.Error.Err())
		} else if resp != nil {
			return resp, nil
		}
	}
	for {
		cn, err := c.WaitConn(ctx, id)
		if err != nil {
			c.missed(id)
			return nil, fmt.Errorf("broker %d: %w", id, err)
		}
		resp, err := cn.Request(ctx, req)
		if err == nil {
			return resp, nil
		}
		if ctx.Err() != nil || cn.Err() == nil {
			return nil, fmt.Errorf("broker %d: %w", id, ended(ctx, err))
		}
		_ = sleep(ctx, firstDelay) // allow time for the next connection to be dialled
	}
}

// WithAnswerTimeout is like [context.WithTimeout] for a request to one broker, but does not blame the broker for an
// answer that waits behind other data of its connection. The context's cause is then [context.DeadlineExceeded].
func (c *Cluster) WithAnswerTimeout(ctx context.Context, id protocol.BrokerID, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() {
		c.mu.Lock()
		cn := c.relay(true)
		if p := c.peers[id]; p != nil && p.conn != nil {
			cn = p.conn
		}
		c.mu.Unlock()
		if cn != nil {
			cn.AwaitInTransit(ctx, limit)
		}
		cancel(context.DeadlineExceeded)
	})
	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}

// reachSoon is how long a request waits for a connection to its broker before another one is asked to forward it.
const reachSoon = 250 * time.Millisecond

// outOfReach dials a broker, and reports whether that fails to succeed soon. A refusal does not count, because the
// broker would refuse a forwarded request too.
func (c *Cluster) outOfReach(ctx context.Context, id protocol.BrokerID) bool {
	cn, changed, err := c.Conn(id)
	if cn == nil && err == nil {
		_ = sleep(ctx, reachSoon, changed)
		cn, _, err = c.Conn(id)
	}
	return cn == nil && !conn.Permanent(err) && !errors.Is(err, errNotMember)
}

// forward sends a request through a relay. It returns nil if there is no response.
func (c *Cluster) forward(ctx context.Context, to protocol.BrokerID, req *wire.Request) *wire.Response {
	c.mu.Lock()
	relay := c.relay(true)
	c.mu.Unlock()
	if relay == nil {
		return nil
	}
	resp, _ := relay.Forward(ctx, to, req) // the error of the direct attempt says more
	return resp
}

// Refresh fetches the metadata of some topics, or of those in use if none is named. It asks on cn, or any broker if cn
// is nil.
func (c *Cluster) Refresh(ctx context.Context, cn *conn.Conn, topics ...string) error {
	_, err := c.query(ctx, cn, c.metadataRequest(topics))
	return err
}

// query sends a request for metadata on cn, or to any broker if cn is nil.
func (c *Cluster) query(ctx context.Context, cn *conn.Conn, q *wire.Request) (*wire.Metadata, error) {
	var resp *wire.Response
	var err error
	if cn != nil {
		resp, err = c.try(ctx, cn, q)
	} else {
		resp, _, err = c.Do(ctx, q)
	}
	if err == nil && resp.Metadata == nil {
		err = errors.New("the broker's response has no metadata")
	}
	if err != nil {
		return nil, err
	}
	return resp.Metadata, nil
}

// RefreshAll is like Refresh, but asks all connected brokers at once. After the first answer it waits briefly for the
// others, because they may know more.
func (c *Cluster) RefreshAll(ctx context.Context, topics ...string) error {
	_, err := c.askAll(ctx, c.metadataRequest(topics))
	return err
}

// Topics returns all topics of the cluster. It asks the brokers as RefreshAll does.
func (c *Cluster) Topics(ctx context.Context) ([]wire.TopicInfo, error) {
	answers, err := c.askAll(ctx, &wire.Request{Metadata: &wire.MetadataRequest{}})
	if err != nil {
		return nil, err
	}
	leaders := make(map[protocol.TopicPartition]Leader)
	for _, m := range answers {
		for i := range m.Topics {
			for _, p := range m.Topics[i].Partitions {
				tp := protocol.TopicPartition{Topic: m.Topics[i].ID, Partition: p.Partition}
				if known := leaders[tp]; p.Epoch > known.Epoch || p.Epoch == known.Epoch && known.Broker == 0 {
					leaders[tp] = Leader{Broker: p.Leader, Epoch: p.Epoch}
				}
			}
		}
	}
	newest := slices.MaxFunc(answers, func(a, b *wire.Metadata) int { return cmp.Compare(a.Version, b.Version) })
	topics := slices.Clone(newest.Topics)
	for i := range topics {
		t := &topics[i]
		t.Partitions = slices.Clone(t.Partitions) // the image may share them
		for j := range t.Partitions {
			p := &t.Partitions[j]
			l := leaders[protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}]
			p.Leader, p.Epoch = l.Broker, l.Epoch
		}
	}
	return topics, nil
}

// askAll sends a request to every connected broker, and returns at least one answer. If none answers, as after a
// restart of all of them, it waits for the first that does.
func (c *Cluster) askAll(ctx context.Context, q *wire.Request) ([]*wire.Metadata, error) {
	if list, _ := c.connected(); len(list) > 1 {
		if all := c.askEach(ctx, list, q); len(all) > 0 {
			return all, nil
		}
	}
	m, err := c.query(ctx, nil, q)
	if err != nil {
		return nil, err
	}
	return []*wire.Metadata{m}, nil
}

// askEach sends a request on several connections at once, and returns the answers that arrive in time.
func (c *Cluster) askEach(ctx context.Context, list []*conn.Conn, q *wire.Request) (all []*wire.Metadata) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	answers := make(chan *wire.Metadata, len(list))
	for _, cn := range list {
		wg.Go(func() {
			m, _ := c.query(ctx, cn, q)
			answers <- m
		})
	}
	var moment <-chan time.Time
	for range list {
		select {
		case m := <-answers:
			if m == nil {
				continue
			}
			all = append(all, m)
			if moment == nil {
				moment = time.After(otherAnswers)
			}
		case <-moment:
			return all
		}
	}
	return all
}
