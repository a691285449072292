package fakebroker

import (
	"context"
	"errors"
	"io"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
)

// recipient is a consumer of package consume, a worker of package queue or a stream of package keyserver.
type recipient interface {
	Wait(context.Context) error
	Leave()
	End(*protocol.Error)
}

// filter passes frames between a stream and its recipient.
type filter interface {
	// fill returns the frames that are due, which are valid until the next call, and io.EOF with the last ones.
	fill() ([]byte, error)
	// handle takes a frame of the client.
	handle(ctx context.Context, kind protocol.Kind, body []byte) error
}

// stream connects a consume, membership, work or key stream to its recipient.
type stream struct {
	recipient
	filter
	kind         protocol.Kind     // of the frame that opened it
	broker       protocol.BrokerID // whose managers serve it; the session's node relays if it is another one
	topic        protocol.TopicID
	subscription string
}

// managersFor returns the managers that serve a membership or work stream for a broker.
func (s *session) managersFor(broker protocol.BrokerID, topic protocol.TopicID) (*managers, error) {
	c := s.n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if !s.reaches(broker) {
		return nil, protocol.Errorf(protocol.CodeUnavailable, "this is broker %d", s.n.id)
	}
	_, err := c.partition(protocol.TopicPartition{Topic: topic})
	return c.managers[broker], err
}

// run writes the answer that accepts a stream, and then moves frames in both directions until the stream ends.
func (s *session) run(ctx context.Context, st netStream, r *frame.Reader, x *stream, answer []byte) error {
	c := s.n.c
	c.mu.Lock()
	c.streams[x] = s
	c.mu.Unlock()
	if x.broker != s.n.id {
		c.endBrokenRelays() // the broker may have gone while the stream was opened
	}

	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(st.Context(), cancel)()
	readDone := make(chan struct{})
	go func() {
		defer close(readDone)
		var refusal *protocol.Error
		switch err := x.read(ctx, r); {
		case errors.Is(err, io.EOF):
			x.Leave()
		case errors.As(err, &refusal):
			x.End(refusal)
		default:
			cancel()
		}
	}()
	err := x.write(ctx, st, answer)
	cancel()
	st.CancelRead(0)
	<-readDone

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.streams, x)
	return err
}

func (x *stream) read(ctx context.Context, r *frame.Reader) error {
	for {
		kind, body, err := r.Next()
		if err == nil {
			err = x.handle(ctx, kind, body)
		}
		if err != nil {
			return err
		}
	}
}

func (x *stream) write(ctx context.Context, st netStream, out []byte) (err error) {
	for {
		switch _, failed := st.Write(out); {
		case failed != nil:
			return errBreak
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case x.Wait(ctx) != nil:
			return errBreak
		}
		out, err = x.fill()
	}
}

// findStreams returns the open streams that match. It calls match with mu held.
func (c *Cluster) findStreams(match func(*stream, *session) bool) (found []*stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for x, s := range c.streams {
		if match(x, s) {
			found = append(found, x)
		}
	}
	return found
}

// endBrokenRelays ends the streams that are relayed to a node that cannot be reached any more.
func (c *Cluster) endBrokenRelays() {
	for _, x := range c.findStreams(func(x *stream, s *session) bool { return !s.reaches(x.broker) }) {
		x.End(protocol.Errorf(protocol.CodeOutcomeUnknown, "broker %d is gone", x.broker))
	}
}

// TakeOver ends all memberships as a newer stream of the same consumer would, and returns how many it ended.
func (c *Cluster) TakeOver() int {
	members := c.findStreams(func(x *stream, _ *session) bool {
		if x.kind == protocol.KindJoin {
			delete(c.streams, x) // so that the next call does not count it again
		}
		return x.kind == protocol.KindJoin
	})
	for _, x := range members {
		x.End(protocol.Errorf(protocol.CodeStaleActivation, "taken over"))
	}
	return len(members)
}

// Consuming returns how many consume streams a subscription has.
func (c *Cluster) Consuming(topic, sub string) int {
	return len(c.findStreams(func(x *stream, _ *session) bool {
		return x.kind == protocol.KindConsumeOpen && x.topic == c.topics[topic].id && x.subscription == sub
	}))
}

// Working returns how many work streams a topic has.
func (c *Cluster) Working(topic string) int {
	return len(c.findStreams(func(x *stream, _ *session) bool {
		return x.kind == protocol.KindWorkOpen && x.topic == c.topics[topic].id
	}))
}
