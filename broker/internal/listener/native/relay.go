package native

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// relayWait is how long an opening is tried again while nobody leads who can be reached, before the client is told what it would be told
	// without relays: an election takes less.
	relayWait = 2 * time.Second
	// leaderWait is how long a leader that was reached may take to answer an opening. What else can end that is known sooner: another one
	// leads, the connection to it is lost, the client has given up. Thousands of clients that begin at the same moment keep it busy, and
	// each that was sent away would come again, by a connection of its own.
	leaderWait = 30 * time.Second
	// relayRetryMin and relayRetryMax are between attempts while no newer leader is known.
	relayRetryMin = 10 * time.Millisecond
	relayRetryMax = 200 * time.Millisecond
)

// useRelay lets streams of an admitted client go to other brokers, if it named the feature. Who comes from another broker is not relayed
// again.
func (c *conn) useRelay(h *wire.Hello, version uint16) {
	r := c.srv.cfg.Relay
	if r == nil {
		c.features = slices.DeleteFunc(c.features, func(f string) bool { return f == protocol.FeatureRelay })
	}
	if c.relayed || !slices.Contains(c.features, protocol.FeatureRelay) {
		return
	}
	replay := *h
	replay.MinVersion, replay.MaxVersion, replay.Features = version, version, streamFeatures(c.features)
	c.away = r.Client(replay, c.tc.RemoteAddr().String(), c.principal.Name)
}

// streamFeatures returns those of a client's features that its leader must speak, too: they change what is said on relayed streams. A leader
// without one of them is not relayed to, and may be out of the client's reach, so that what can be told on the stream itself is no such feature.
func streamFeatures(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(f string) bool {
		return f == protocol.FeatureRelay || f == protocol.FeatureMetadataChanges || f == protocol.FeatureRest || f == protocol.FeatureHandover ||
			f == protocol.FeatureQueues || f == protocol.FeatureHeartbeat || f == protocol.FeatureKeys || f == protocol.FeatureTransactions ||
			f == protocol.FeatureOverload || f == protocol.FeatureLockGuards || f == protocol.FeatureTopicSettings
	})
}

// onLeader serves a stream here if this broker leads its partition, and otherwise relays it to the leader if the client
// wants that. It retries authorize until this broker knows the topic. serve returns an error only if it has not answered.
func onLeader[T any](c *conn, st *stream, kind protocol.Kind, body []byte, authorize func() (*backend.Grant[T], error), serve func(T) error) (err error) {
	var grant *backend.Grant[T]
	defer func() {
		if grant != nil {
			grant.Close(err)
		}
	}()
	here := func() (err error) {
		if grant == nil {
			if grant, err = authorize(); err != nil {
				return err
			}
		}
		return openHere(c, st, grant, serve)
	}
	for {
		err := c.route(st, kind, body, here)
		if st.accepted && errors.Is(err, protocol.ErrProducerFenced) {
			return c.refuseBatch(st, backend.AsError(err))
		}
		if !errors.Is(err, errFollow) {
			return err
		}
	}
}

// openHere opens a stream on this broker and serves it.
func openHere[T any](c *conn, st *stream, grant *backend.Grant[T], serve func(T) error) error {
	ctx, cancel := c.openContext(st, c.srv.cfg.Limits.RequestTimeout)
	opened, err := grant.Open(ctx)
	cancel()
	if err != nil {
		return err
	}
	return serve(opened)
}

// route serves a stream here or on one other broker.
func (c *conn) route(st *stream, kind protocol.Kind, body []byte, here func() error) error {
	refused := here()
	if c.away == nil || !elsewhere(refused) {
		return refused
	}
	tp, ok := relayable(kind, body)
	if !ok {
		return refused
	}
	open, finder := frame.Append(nil, kind, body), c.srv.cfg.Watcher.Finder(tp)
	ctx, cancel := c.openContext(st, leaderWait)
	defer cancel()
	until := time.Now().Add(relayWait)
	for pause := relayRetryMin; ; pause = min(2*pause, relayRetryMax) {
		leader := finder.Next()
		attempt, stop := finder.WithCancelOnChange(ctx)
		up, first, err := c.openOnLeader(attempt, leader.Leader, open)
		stop()
		if err == nil {
			leader.Epoch = epochOf(first)
			return c.pipe(st, up, first, leader)
		}
		finder.Redirect(err)
		if again(err) {
			finder.Await(ctx, pause)
		}
		if finder.Outdated() {
			until = time.Now().Add(relayWait)
		}
		switch {
		case errors.Is(err, relay.ErrUnsupported) || ctx.Err() != nil || time.Now().After(until):
			return refused // the client may reach the leader itself
		case !again(err):
			return err
		}
		if refused = here(); !elsewhere(refused) { // this broker may lead now
			return refused
		}
	}
}

// openOnLeader opens a stream on the leader if that is another broker. This broker has refused the stream already, but
// may still be listed as the leader.
func (c *conn) openOnLeader(ctx context.Context, leader protocol.BrokerID, open []byte) (*relay.Stream, []byte, error) {
	if leader == 0 || leader == c.srv.cfg.Self {
		return nil, nil, protocol.Errorf(protocol.CodeNotLeader, "no other broker is known to lead")
	}
	return c.away.Open(ctx, leader, open)
}

// again reports whether another attempt to relay an opening may succeed soon.
func again(err error) bool {
	var pe *protocol.Error
	return !errors.Is(err, relay.ErrUnsupported) && (!errors.As(err, &pe) || elsewhere(err))
}

// elsewhere reports whether an opening was refused because another broker leads, or will.
func elsewhere(err error) bool {
	var pe *protocol.Error
	return errors.As(err, &pe) &&
		(pe.Code == protocol.CodeNotLeader || pe.Code == protocol.CodeUnavailable || pe.Code == protocol.CodeShuttingDown)
}

// relayable returns the partition of a stream that its leader must serve.
func relayable(kind protocol.Kind, body []byte) (protocol.TopicPartition, bool) {
	if kind == protocol.KindProduceOpen {
		var m wire.ProduceOpen
		err := m.Decode(body)
		return protocol.TopicPartition{Topic: m.Topic, Partition: m.Partition}, err == nil
	}
	if kind == protocol.KindKeyOpen {
		var m wire.KeyOpen
		err := m.Decode(body)
		return protocol.TopicPartition{Topic: m.Topic, Partition: m.Partition}, err == nil && !m.AnyReplica
	}
	var m wire.ConsumeOpen
	err := m.Decode(body)
	return protocol.TopicPartition{Topic: m.Topic, Partition: m.Partition}, err == nil && !m.AnyReplica
}

// epochOf returns the leader epoch that the first answer on a stream names: its first field, whatever its kind.
func epochOf(first []byte) protocol.Epoch {
	var ok wire.ProduceOpenOK
	_ = ok.Decode(first[frame.HeaderSize:]) // a message without it has epoch 0, which any leader ends
	return ok.Epoch
}

// forAll is the leadership of a stream that is for all partitions of a broker: it does not end with that of any.
var forAll = wire.Leader{Epoch: math.MaxUint64}

// openAt relays a stream to the broker that it is for.
func (c *conn) openAt(to protocol.BrokerID, st *stream, kind protocol.Kind, body []byte) error {
	ctx, cancel := c.openContext(st, leaderWait)
	defer cancel()
	up, first, err := c.reach(ctx, to, kind, body)
	if err != nil {
		return err
	}
	return c.pipe(st, up, first, forAll)
}

// reach begins a stream on another broker, and returns it with the frame that was answered.
func (c *conn) reach(ctx context.Context, to protocol.BrokerID, kind protocol.Kind, body []byte) (*relay.Stream, []byte, error) {
	self := c.srv.cfg.Self
	if c.away == nil {
		return nil, nil, protocol.Errorf(protocol.CodeUnavailable, "this is broker %d, not %d", self, to)
	}
	up, first, err := c.away.Open(ctx, to, frame.Append(nil, kind, body))
	var pe *protocol.Error
	switch {
	case errors.As(err, &pe):
		return nil, nil, pe
	case err != nil:
		return nil, nil, protocol.Errorf(protocol.CodeUnavailable, "broker %d does not reach broker %d: %v", self, to, err)
	}
	return up, first, nil
}
