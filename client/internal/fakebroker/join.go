package fakebroker

import (
	"context"
	"maps"
	"slices"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// joined is a consumer that waits for its share of what a node leads. Guarded by Cluster.mu.
type joined struct {
	open wire.Join
	kick chan struct{}
	tell wire.Share
	over error // a newer stream took over
}

// members returns who has joined the partition's leader for a subscription.
func (p *partition) members(subscription string) map[string]*joined {
	all := make(map[string]*joined)
	for _, j := range p.c.joined {
		if j.open.Topic == p.tp.Topic && j.open.Subscription == subscription && j.open.Broker == p.leader && j.over == nil {
			all[j.open.Consumer] = j
		}
	}
	return all
}

func (j *joined) share(s wire.Share) {
	j.tell.Partitions = append(j.tell.Partitions, s.Partitions...)
	j.tell.Positioned = append(j.tell.Positioned, s.Positioned...)
	select {
	case j.kick <- struct{}{}:
	default:
	}
}

// assign decides who has a partition of a subscription: in turn by name, of those with a stream and those that have joined.
func (p *partition) assign(subscription string) {
	s, waiting := p.subs[subscription], p.members(subscription)
	names := slices.Collect(maps.Keys(waiting))
	if s != nil {
		names = slices.AppendSeq(names, maps.Keys(s.members))
	}
	if len(names) == 0 || p.leader == 0 {
		return
	}
	slices.Sort(names)
	names = slices.Compact(names)
	owner := names[int(p.tp.Partition)%len(names)]
	if s == nil || s.members[owner] == nil {
		waiting[owner].share(wire.Share{Partitions: []protocol.Partition{p.tp.Partition}})
		return
	}
	s.activate(s.members[owner])
	for name, m := range s.members {
		if m.joined && m != s.active && name != owner && waiting[name] != nil {
			delete(s.members, name)
			m.left = true
			m.poke()
		}
	}
}

// shares decides again about all partitions that a node leads.
func (c *Cluster) shares(o *wire.Join) {
	for _, t := range c.topics {
		for _, p := range t.parts {
			if t.id == o.Topic && p.leader == o.Broker {
				p.assign(o.Subscription)
			}
		}
	}
}

// known returns what a consumer that joins must know besides its share: where the subscription has a cursor, and where it has a stream
// already, which may be of a process that is gone.
func (c *Cluster) known(o *wire.Join) (s wire.Share) {
	for _, t := range c.topics {
		for _, p := range t.parts {
			sub := p.subs[o.Subscription]
			if t.id != o.Topic || p.leader != o.Broker || sub == nil {
				continue
			}
			if o.Positions {
				s.Positioned = append(s.Positioned, p.tp.Partition)
			}
			if sub.members[o.Consumer] != nil {
				s.Partitions = append(s.Partitions, p.tp.Partition)
			}
		}
	}
	return s
}

// TakeOver ends the memberships that there are as a newer stream of their consumers' names would, and returns how many.
func (c *Cluster) TakeOver() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, j := range c.joined {
		if j.over == nil {
			j.over = protocol.Errorf(protocol.CodeStaleActivation, "taken over")
			j.share(wire.Share{})
			n++
		}
	}
	return n
}

// belong serves a membership stream.
func (s *session) belong(ctx context.Context, st *quic.Stream, r *frame.Reader, body []byte) error {
	j := &joined{kick: make(chan struct{}, 1)}
	if err := j.open.Decode(body); err != nil {
		return err
	}
	c := s.n.c
	c.mu.Lock()
	if !s.reaches(j.open.Broker) {
		c.mu.Unlock()
		return protocol.Errorf(protocol.CodeUnavailable, "this is broker %d", s.n.id)
	}
	if most := c.cfg.MaxConsumers; most > 0 && len(c.joined) >= most {
		c.mu.Unlock()
		return protocol.Errorf(protocol.CodeLimitExceeded, "the subscription has %d consumers already", most)
	}
	for _, old := range c.joined {
		if old.over != nil || old.open.Topic != j.open.Topic || old.open.Subscription != j.open.Subscription ||
			old.open.Consumer != j.open.Consumer || old.open.Broker != j.open.Broker {
			continue
		}
		old.over = protocol.Errorf(protocol.CodeStaleActivation, "taken over")
		if old.open.Instance != j.open.Instance && old.open.Instance != 0 && j.open.Instance != 0 {
			fenced := protocol.Errorf(protocol.CodeConsumerFenced, "another process has the name")
			if j.open.Again || j.open.Instance < old.open.Instance { // brokers forget the order after a while
				old.over = nil
				c.mu.Unlock()
				return fenced
			}
			old.over = fenced
		}
		old.share(wire.Share{})
	}
	c.joined = append(c.joined, j)
	j.share(c.known(&j.open))
	c.shares(&j.open)
	c.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		_, _, _ = r.Next() // its end is the consumer's
		cancel()
	}()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.joined = slices.DeleteFunc(c.joined, func(x *joined) bool { return x == j })
		c.shares(&j.open)
	}()
	for {
		select {
		case <-j.kick:
		case <-ctx.Done():
			return nil
		}
		c.mu.Lock()
		out, over := wire.AppendFrame(nil, protocol.KindShare, &j.tell), j.over
		j.tell = wire.Share{}
		c.mu.Unlock()
		if over != nil {
			return over
		}
		if _, err := st.Write(out); err != nil {
			return errBreak
		}
	}
}
