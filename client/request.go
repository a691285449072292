package client

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// Request publishes a record and returns the reply to it (see Reply). It waits until ctx ends: give it a deadline. After an error,
// the request may have been handled nevertheless, unless that is a *PublishError with NotAppended. A reply that comes later is dropped.
//
// The deadline becomes the ExpiresAt of a record that sets no times itself, so workers are not handed a request that nobody waits for.
// It is translated to the brokers' clock, erring on the late side. With older brokers, which do not tell their time, requests do not expire.
//
// Replies go to a topic of their own, DefaultReplyTopic or that of WithReplyTopic, which the first request of any client creates if it is
// missing: that may take some seconds. From its first request on, a client reads one partition of it, and so the replies to all clients
// that share the partition: each of 100 clients that have 32 partitions reads three times the replies that it gets.
func (c *Client) Request(ctx context.Context, topic string, r Record) (*Message, error) {
	in, err := c.replies.open(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("trunkline: request to topic %q: %w", topic, err)
	}
	clock := c.cluster.Clock()
	if deadline, ok := ctx.Deadline(); ok && clock.Known() && r.ExpiresAt.IsZero() && r.DeliverAt.IsZero() && r.DeliverAfter == 0 {
		r.ExpiresAt = clock.Latest(deadline)
	}
	id := rand.Text()
	reply := in.expect(id)
	defer in.forget(id)
	r.Headers = append(withoutReplyHeaders(r.Headers),
		Header{attr.ReplyTo, []byte(c.replies.topic)},
		Header{attr.ReplyPartition, []byte(strconv.FormatUint(uint64(in.partition), 10))},
		Header{attr.CorrelationID, []byte(id)})
	if _, err := c.Publish(ctx, topic, r); err != nil {
		select {
		case m := <-reply: // the answer of the broker got lost, not the request
			c.hooks.received(ctx, DeliveryEvent{Message: m})
			return m, nil
		default:
			return nil, err
		}
	}
	select {
	case m := <-reply:
		c.hooks.received(ctx, DeliveryEvent{Message: m})
		return m, nil
	case <-in.ended:
		return nil, fmt.Errorf("trunkline: request to topic %q: no reply can be received: %w", topic, in.err)
	case <-ctx.Done():
		return nil, fmt.Errorf("trunkline: request to topic %q: no reply: %w", topic, contextErr(ctx))
	}
}

// Reply publishes the reply to a request, with the promises of Publish. m is the message of the request, as a subscription, reader or
// worker got it; if it is none, the error is ErrNoReplyAddress. The reply goes to the partition that the asking client reads, whatever
// r.Partition says.
//
// Reply before you acknowledge m: should this process die in between, another one replies again, and the client takes the first reply.
func (c *Client) Reply(ctx context.Context, m *Message, r Record) (Receipt, error) {
	to, err := replyAddressOf(m)
	if err != nil {
		return Receipt{}, err
	}
	r.Partition = &to.partition
	r.Headers = append(withoutReplyHeaders(r.Headers), Header{attr.CorrelationID, to.id})
	return c.Publish(ctx, to.topic, r)
}

// replyAddress is what a request says about its reply.
type replyAddress struct {
	topic     string
	partition protocol.Partition
	id        []byte
}

func replyAddressOf(m *Message) (replyAddress, error) {
	var to replyAddress
	var partition []byte
	for _, h := range m.Headers {
		switch h.Key {
		case attr.ReplyTo:
			to.topic = string(h.Value)
		case attr.ReplyPartition:
			partition = h.Value
		case attr.CorrelationID:
			to.id = h.Value
		}
	}
	if to.topic == "" || partition == nil || to.id == nil {
		return replyAddress{}, ErrNoReplyAddress
	}
	n, err := strconv.ParseUint(string(partition), 10, 32)
	if err != nil || !protocol.ValidName(to.topic) {
		return replyAddress{}, fmt.Errorf("%w: topic %q, partition %q", ErrNoReplyAddress, to.topic, partition)
	}
	to.partition = protocol.Partition(n)
	return to, nil
}

// withoutReplyHeaders returns a copy without the headers of another request, for records that are passed on.
func withoutReplyHeaders(headers []Header) []Header {
	return slices.DeleteFunc(slices.Clone(headers), func(h Header) bool {
		return h.Key == attr.ReplyTo || h.Key == attr.ReplyPartition || h.Key == attr.CorrelationID
	})
}
