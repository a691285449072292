package consume_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// fleet is a topic whose partitions are led by several brokers, and its consumers.
type fleet struct {
	t        *testing.T
	managers []*consume.Manager
	parts    []*consumetest.Partition

	mu     sync.Mutex // guards the following
	leader []int      // by partition: index of the manager
	opened int        // streams to partitions
	grants map[string]int
}

func newFleet(t *testing.T, brokers, partitions int) *fleet {
	f := &fleet{t: t, leader: make([]int, partitions), grants: make(map[string]int)}
	for p := range partitions {
		f.parts = append(f.parts, consumetest.New())
		f.leader[p] = p % brokers
	}
	for b := range brokers {
		m := consume.New(consume.Config{
			Partitions: func(protocol.TopicID) int { return partitions },
			Partition: func(tp protocol.TopicPartition) (consume.Partition, bool) {
				return f.replica(tp.Partition, b), f.leads(tp.Partition) == b
			},
		})
		t.Cleanup(m.Close)
		f.managers = append(f.managers, m)
	}
	return f
}

func (f *fleet) leads(p protocol.Partition) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.leader[p]
}

// replica is a partition as one broker sees it: another one may have become its leader since the broker was asked for it.
type replica struct {
	*consumetest.Partition
	leads func() bool
}

func (f *fleet) replica(p protocol.Partition, broker int) replica {
	return replica{f.parts[p], func() bool { return f.leads(p) == broker }}
}

func (r replica) Leading() (protocol.Epoch, <-chan struct{}, bool) {
	epoch, lost, ok := r.Partition.Leading()
	return epoch, lost, ok && r.leads()
}

// move gives a partition to another broker.
func (f *fleet) move(p protocol.Partition, to int) {
	f.parts[p].Lose()
	f.mu.Lock()
	f.leader[p] = to
	f.mu.Unlock()
	f.parts[p].Lead()
	f.managers[to].BecameLeader(protocol.TopicPartition{Topic: tp.Topic, Partition: p})
}

// member is a consumer as SPEC.md has it: joined to all brokers, or, if it is of an older release, with a stream to each partition.
type member struct {
	f    *fleet
	name string
	old  bool
	ctx  context.Context
	end  context.CancelFunc
	wg   sync.WaitGroup

	mu     sync.Mutex // guards the following
	open   map[protocol.Partition]bool
	called map[protocol.Partition]bool // again, while it was open
	active map[protocol.Partition]bool
	deaf   bool // it does not come when it is called
	cut    []context.CancelFunc
}

func (f *fleet) join(name string, old bool) *member {
	m := &member{
		f: f, name: name, old: old, open: map[protocol.Partition]bool{}, called: map[protocol.Partition]bool{}, active: map[protocol.Partition]bool{},
	}
	m.ctx, m.end = context.WithCancel(context.Background())
	f.t.Cleanup(m.leave)
	for p := range f.parts {
		if old {
			m.want(protocol.Partition(p))
		}
	}
	for _, manager := range f.managers {
		if !old {
			m.wg.Go(func() { m.belong(manager) })
		}
	}
	return m
}

func (m *member) leave() {
	m.end()
	m.wg.Wait()
}

// cutOff ends the membership streams, which are opened again.
func (m *member) cutOff() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, cut := range m.cut {
		cut()
	}
}

// belong keeps a membership stream open.
func (m *member) belong(manager *consume.Manager) {
	for m.ctx.Err() == nil {
		ctx, cut := context.WithCancel(m.ctx)
		m.mu.Lock()
		m.cut = append(m.cut, cut)
		m.mu.Unlock()
		m.membership(ctx, manager)
		time.Sleep(time.Millisecond)
	}
}

func (m *member) membership(ctx context.Context, manager *consume.Manager) {
	c, err := manager.Join(&wire.Join{Topic: tp.Topic, Subscription: "sub", Consumer: m.name})
	require.NoError(m.f.t, err)
	defer c.Close()
	_ = m.read(ctx, c, func(k protocol.Kind, body []byte) {
		var s wire.Share
		require.Equal(m.f.t, protocol.KindShare, k)
		require.NoError(m.f.t, s.Decode(body))
		for _, p := range s.Partitions {
			m.want(p)
		}
	})
}

func (m *member) want(p protocol.Partition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.called[p] = true
	if m.deaf || m.open[p] {
		return
	}
	m.open[p] = true
	m.wg.Go(func() {
		for m.consume(p) {
		}
	})
}

// consume is one stream to a partition. It reports whether there must be another.
func (m *member) consume(p protocol.Partition) (again bool) {
	m.mu.Lock()
	m.called[p] = false
	m.mu.Unlock()
	o := openSub(m.name)
	o.Partition, o.Joined = p, !m.old
	leader := m.f.leads(p)
	c, _, err := m.f.managers[leader].Open(m.ctx, m.f.replica(p, leader), o)
	if err == nil {
		m.f.mu.Lock()
		m.f.opened++
		m.f.mu.Unlock()
		err = m.read(m.ctx, c, func(k protocol.Kind, body []byte) { m.take(c, p, k, body) })
		c.Close()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.active, p)
	ended := errors.Is(err, io.EOF)
	again = m.ctx.Err() == nil && (!ended || m.called[p])
	m.open[p] = again
	if again && !ended {
		m.mu.Unlock()
		time.Sleep(time.Millisecond)
		m.mu.Lock()
	}
	return again
}

// take acknowledges everything at once, and lets go when it is asked to.
func (m *member) take(c *consume.Consumer, p protocol.Partition, k protocol.Kind, body []byte) {
	switch k {
	case protocol.KindActivate:
		m.mu.Lock()
		m.active[p] = true
		m.mu.Unlock()
	case protocol.KindDeliver:
		h, rest, err := wire.ParseDeliverHeader(body)
		require.NoError(m.f.t, err)
		c.Credit(uint32(len(rest)))
		_ = c.Ack(wire.Ack{Activation: h.Activation, Offset: h.Next}) // stale if it lost the partition meanwhile
	case protocol.KindRevoke:
		var r wire.Revoke
		require.NoError(m.f.t, r.Decode(body))
		require.NoError(m.f.t, c.Release(r.Activation))
	case protocol.KindDeactivated:
		m.mu.Lock()
		delete(m.active, p)
		m.mu.Unlock()
	}
}

// read has take see each frame until the stream ends.
func (m *member) read(ctx context.Context, c *consume.Consumer, take func(protocol.Kind, []byte)) error {
	for {
		if err := c.Wait(ctx); err != nil {
			return err
		}
		var sink framesink.Sink
		end := c.Fill(&sink)
		r := frame.NewReader(bytes.NewReader(sink.Frames))
		for k, body, err := r.Next(); err == nil; k, body, err = r.Next() {
			take(k, body)
		}
		if end != nil {
			return end
		}
	}
}

// settled requires that every partition has one consumer, and that all have equally many.
func (f *fleet) settled(members []*member) {
	f.t.Helper()
	synctest.Wait()
	owner := map[protocol.Partition]string{}
	for _, m := range members {
		m.mu.Lock()
		active := maps.Clone(m.active) // a failure must not leave m locked
		m.mu.Unlock()
		for p := range active {
			require.Empty(f.t, owner[p], "partition %d of %s", p, m.name)
			owner[p] = m.name
		}
		n, even := len(active), len(f.parts)/len(members)
		require.GreaterOrEqual(f.t, n, even, m.name)
		require.LessOrEqual(f.t, n, (len(f.parts)+len(members)-1)/len(members), m.name)
	}
	require.Len(f.t, owner, len(f.parts))
}

// TestStreamsGrowWithTheShare: consumers that join at once open little more than their share.
func TestStreamsGrowWithTheShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 50
		f := newFleet(t, 3, n)
		var members []*member
		for i := range n {
			members = append(members, f.join(fmt.Sprint("c", i), false))
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		f.settled(members)
		require.Less(t, f.opened, 4*n, "streams to partitions; one to each would be %d", n*n)
		before := f.opened
		members[7].leave()
		time.Sleep(time.Second)
		f.settled(append(members[:7:7], members[8:]...))
		require.Less(t, f.opened-before, n/2, "the others stay")
	})
}

// TestShares: whoever joins, leaves, comes back and leads in whatever order, the shares are even in the end and no record is left over. Some consumers are
// of an older release.
func TestShares(t *testing.T) {
	for seed := range testsize.Seeds(20, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 1))
				f := newFleet(t, 3, 1+r.IntN(20))
				members := []*member{f.join("first", false)}
				for i := range 40 {
					switch x := r.IntN(12); {
					case x < 4:
						members = append(members, f.join(fmt.Sprint("c", i), r.IntN(3) == 0))
					case x < 7 && len(members) > 1:
						k := r.IntN(len(members))
						go members[k].leave()
						members = append(members[:k], members[k+1:]...)
					case x < 9:
						f.move(protocol.Partition(r.IntN(len(f.parts))), r.IntN(3))
					case x < 10:
						members[r.IntN(len(members))].cutOff()
					case x < 11: // a process is started again before the old one is gone
						k := r.IntN(len(members))
						before := members[k]
						go before.leave()
						members[k] = f.join(before.name, before.old)
					}
					f.parts[r.IntN(len(f.parts))].Fill(1, 5, 10)
					time.Sleep(time.Duration(r.IntN(60)) * time.Millisecond)
				}
				time.Sleep(3 * time.Second)
				f.settled(members)
				for p, part := range f.parts {
					_, next := part.Bounds()
					if c, _ := part.Cursor("sub"); c.Offset != next {
						require.Fail(t, "left over", "partition %d: %d of %d", p, c.Offset, next)
					}
				}
			})
		})
	}
}

// TestAbsentMember: a member that does not open its partitions, for want of streams, does not keep them from the others.
func TestAbsentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 10)
		deaf := f.join("deaf", false)
		deaf.mu.Lock()
		deaf.deaf = true
		deaf.mu.Unlock()
		other := f.join("other", false)
		time.Sleep(3 * time.Second)
		f.settled([]*member{other})
		deaf.mu.Lock()
		deaf.deaf = false
		deaf.mu.Unlock()
		time.Sleep(15 * time.Second)
		f.settled([]*member{deaf, other})
	})
}

// TestSameNameTakesOver: a process that comes back under its name has its partitions at once, though the broker still holds the streams
// of the one before.
func TestSameNameTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, 5)
		before := f.join("a", false)
		time.Sleep(time.Second)
		f.settled([]*member{before})
		before.mu.Lock()
		before.deaf = true // it hangs, and nobody has noticed
		before.mu.Unlock()
		again := f.join("a", false)
		time.Sleep(100 * time.Millisecond)
		f.settled([]*member{again})
	})
}

// TestMembershipIsRenewed: a consumer whose membership streams are lost and opened again moves nothing.
func TestMembershipIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, 40)
		members := []*member{f.join("a", false), f.join("b", false), f.join("c", false), f.join("d", false)}
		time.Sleep(time.Second)
		f.settled(members)
		before := f.opened
		members[1].cutOff()
		time.Sleep(time.Second)
		f.settled(members)
		require.Equal(t, before, f.opened)
	})
}
