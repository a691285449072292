package mqtt

import (
	"context"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol"
)

// sharePrefix begins the filter of a shared subscription: $share/GROUP/FILTER.
const sharePrefix = "$share/"

// parseFilter returns the group of a topic filter, which is empty unless it is shared, and the filter that names must match.
func parseFilter(text string) (group, filter string, valid bool) {
	rest, shared := strings.CutPrefix(text, sharePrefix)
	if !shared {
		return "", text, packet.ValidFilter(text)
	}
	group, filter, _ = strings.Cut(rest, "/")
	return group, filter, group != "" && !strings.ContainsAny(group, "+#") && packet.ValidFilter(filter)
}

func invalidFilter(text string) *packet.Error {
	return packet.Errorf(packet.TopicFilterInvalid, "%.100q is not a valid topic filter", text)
}

// changeSubscriptions handles SUBSCRIBE and UNSUBSCRIBE.
func (c *conn) changeSubscriptions(p *packet.Packet) error {
	ctx, cancel := context.WithTimeout(c.ctx, requestTimeout)
	defer cancel()
	if p.Type == packet.Subscribe {
		return c.subscribe(ctx, p)
	}
	return c.unsubscribe(ctx, p)
}

// awaitPublishes waits for the results of the client's publishes, so that they take effect before its next request.
func (c *conn) awaitPublishes(ctx context.Context) error {
	reached := make(chan struct{})
	if err := c.session.Refuse(ctx, nil, func(error) { close(reached) }); err != nil {
		return interruption(err)
	}
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return packet.Errorf(packet.ServerBusy, "the client's earlier messages are still pending")
	}
}

func (c *conn) subscribe(ctx context.Context, p *packet.Packet) error {
	ack := packet.Packet{Type: packet.SubAck, ID: p.ID, Codes: make([]packet.Code, len(p.Filters))}
	refuse := func(i int, why *packet.Error) {
		if ack.Codes[i] = why.Code; ack.Properties == nil {
			ack.Properties = c.explanation(why.Text)
		}
	}
	var wanted []backend.Subscription
	var places []int // in the packet
	for i, f := range p.Filters {
		name := string(f.Text)
		switch group, filter, valid := parseFilter(name); {
		case !valid && c.version != packet.V5:
			return invalidFilter(name)
		case !valid:
			refuse(i, invalidFilter(name))
		case len(filter) > protocol.MaxKeyBytes:
			refuse(i, packet.Errorf(packet.TopicFilterInvalid, "a topic filter has at most %d bytes", protocol.MaxKeyBytes))
		case group != "" && f.NoLocal:
			return packet.Errorf(packet.ProtocolError, "a shared subscription cannot have the option No Local")
		default:
			if c.bridge {
				f.NoLocal, f.KeepRetain = group == "", true
			}
			places, wanted = append(places, i), append(wanted, backend.Subscription{
				Name: name, Group: group, QoS: f.QoS, NoLocal: f.NoLocal, KeepRetain: f.KeepRetain,
				Retained: backend.RetainHandling(f.RetainHandling), Identifier: p.Properties.Number(packet.SubscriptionIdentifier, 0),
			})
		}
	}
	failed := c.awaitPublishes(ctx)
	if failed != nil {
		return failed
	}
	err := c.session.Subscribe(ctx, wanted, func(results []backend.Subscribed) {
		for i, r := range results {
			if ack.Codes[places[i]] = packet.Code(r.QoS); r.Err == nil {
				continue
			}
			why := refusal(r.Err)
			if why == nil { // clients do not repeat a subscription that was refused
				failed = interruption(r.Err)
				c.interrupt(failed)
				return
			}
			if !why.Code.Fits(packet.SubAck, packet.V5) {
				why.Code = packet.TopicFilterInvalid
			}
			refuse(places[i], why)
		}
		failed = c.send(&ack)
	})
	if err != nil {
		return interruption(err)
	}
	return failed
}

func (c *conn) unsubscribe(ctx context.Context, p *packet.Packet) error {
	names := make([]string, len(p.Filters))
	ack := packet.Packet{Type: packet.UnsubAck, ID: p.ID, Codes: make([]packet.Code, len(p.Filters))}
	for i, f := range p.Filters {
		names[i], ack.Codes[i] = string(f.Text), packet.NoSubscriptionExisted
		if _, _, valid := parseFilter(names[i]); !valid && c.version != packet.V5 {
			return invalidFilter(names[i])
		} else if !valid {
			ack.Codes[i] = packet.TopicFilterInvalid
		}
	}
	existed, err := c.session.Unsubscribe(ctx, names)
	if err != nil {
		return interruption(err)
	}
	for i := range existed {
		if existed[i] {
			ack.Codes[i] = packet.Success
		}
	}
	return c.send(&ack)
}
