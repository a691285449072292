package broker

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/protocol"
)

// Computing takes no simulated time, so an operation lasts exactly as long as the delays on its critical path. Each kind
// of delay is a multiple of timeGrain plus its own power of countBase in nanoseconds. The duration modulo timeGrain
// therefore has one digit for each kind, and whatever those digits do not explain was spent waiting for a timer.
const (
	timeGrain  = 500 * time.Microsecond
	countBase  = 64
	clientHop  = timeGrain + 1
	brokerHop  = timeGrain + countBase
	fsyncDelay = 4*timeGrain + countBase*countBase
)

const (
	// sampleWindow covers an operation and the work after its answer. It is a multiple of the brokers' ping interval, so
	// that every window has the same pings.
	sampleWindow = 100 * time.Millisecond
	// Background work and the order of goroutines add to some samples, so the median counts. Sampling continues beyond
	// minSamples only while that exceeds the limit.
	minSamples, maxSamples = 7, 60
)

// counts are the costs of an operation that must not grow.
type counts struct {
	client, broker float64 // round trips in sequence: between a client and a broker, and between brokers
	commits        int     // fsyncs in sequence
	fsyncs         int     // on all brokers, including those after the answer
}

type countSample struct {
	counts
	timers time.Duration
	work   work
	copies int
}

func decodeElapsed(elapsed time.Duration) countSample {
	digits := int64(elapsed % timeGrain)
	client, broker, commits := digits%countBase, digits/countBase%countBase, digits/countBase/countBase
	timers := elapsed - time.Duration(client*int64(clientHop)+broker*int64(brokerHop)+commits*int64(fsyncDelay))
	if timers < 0 { // A timer that began before the operation has made the digits meaningless.
		return countSample{timers: elapsed}
	}
	return countSample{counts: counts{float64(client) / 2, float64(broker) / 2, int(commits), 0}, timers: timers}
}

func (s countSample) within(limit counts) bool {
	return s.timers == 0 && s.client <= limit.client && s.broker <= limit.broker && s.commits <= limit.commits && s.fsyncs <= limit.fsyncs
}

// summarise returns the median of each count on the critical path. It takes the lowest of each total, because those
// include all background work in their window.
func summarise(samples []countSample) countSample {
	s := samples[0]
	for _, o := range samples {
		s.fsyncs, s.work = min(s.fsyncs, o.fsyncs), s.work.lowest(o.work)
	}
	s.client = medianOf(samples, func(o countSample) float64 { return o.client })
	s.broker = medianOf(samples, func(o countSample) float64 { return o.broker })
	s.commits = medianOf(samples, func(o countSample) int { return o.commits })
	s.timers = medianOf(samples, func(o countSample) time.Duration { return o.timers })
	return s
}

func medianOf[T cmp.Ordered](samples []countSample, field func(countSample) T) T {
	slices.SortFunc(samples, func(a, b countSample) int { return cmp.Compare(field(a), field(b)) })
	return field(samples[len(samples)/2])
}

// meteredCluster is a cluster of three brokers whose links and fsyncs take time, and are counted.
type meteredCluster struct {
	*testCluster
	network                *simnet.Network
	timing                 atomic.Bool // an operation is being timed
	fsyncs, fileOperations atomic.Int64
}

func newMeteredCluster(t *testing.T) *meteredCluster {
	m := &meteredCluster{network: host.Network.(*simnet.Network)}
	clients := netip.MustParseAddr("127.0.0.2")
	m.network.SetLinks(func(from, to netip.AddrPort) simnet.Link {
		if from.Addr() == clients || to.Addr() == clients {
			return simnet.Link{Delay: clientHop, Exact: m.timing.Load()}
		}
		return simnet.Link{Delay: brokerHop, Exact: m.timing.Load()}
	})
	host.FS, host.SlowDisk = storefs.Faulty(host.FS, m.onDisk), true // The untimed fsyncs would make the disk look fast.
	m.testCluster = newClusterWith(t, 3, func(cfg Config) Config {
		cfg.Kafka.Listen, cfg.MQTT.Listen, cfg.Moves.KeepLeaders = "127.0.0.1:0", "127.0.0.1:0", true
		return cfg
	})
	host.Network = m.network.Process(clients)
	return m
}

// onDisk counts all fsyncs, but delays only the journal's. Others may hold a mutex, which would stop the clock.
func (m *meteredCluster) onDisk(op storefs.Op, name string) error {
	m.fileOperations.Add(1)
	if op == storefs.OpSync || op == storefs.OpDatasync || op == storefs.OpSyncDir || op == storefs.OpReplace {
		m.fsyncs.Add(1)
	}
	if op == storefs.OpDatasync && m.timing.Load() && strings.Contains(name, "/journal/") {
		time.Sleep(fsyncDelay)
	}
	return nil
}

// placeLeaders makes the paths the same in every run. Broker 2 leads the topics whose names begin with "remote", and broker 1
// all others, including those of coordinators.
func (m *meteredCluster) placeLeaders() {
	m.await("the leaders are in place", func() bool {
		placed := true
		for _, t := range m.any().meta.Image().Topics() {
			leader := protocol.BrokerID(1)
			if strings.HasPrefix(t.Name, "remote") {
				leader = 2
			}
			for n := range t.Partitions {
				placed = m.moveLeader(protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(n)}, leader) && placed
			}
		}
		return placed
	})
}

// moveLeader reports whether a broker leads a partition, and otherwise tries a transfer to it.
func (m *meteredCluster) moveLeader(tp protocol.TopicPartition, to protocol.BrokerID) bool {
	for id, b := range m.brokers {
		if replica, ok := b.controller.Get(tp); ok {
			if _, _, leads := replica.Leading(); leads && id == to {
				return true
			} else if leads {
				_ = replica.Transfer(m.t.Context(), to, time.Second)
			}
		}
	}
	return false
}

func (m *meteredCluster) sample(operation func() error) countSample {
	before := m.workSoFar(true)
	began, fsyncs := time.Now(), m.fsyncs.Load()
	m.timing.Store(true)
	err := operation()
	m.timing.Store(false)
	s := decodeElapsed(time.Since(began))
	require.NoError(m.t, err)
	time.Sleep(sampleWindow - time.Since(began)%sampleWindow)
	s.fsyncs, s.work = int(m.fsyncs.Load()-fsyncs), m.workSoFar(false).minus(before)
	return s
}

// meteredSteps is one repetition of an operation. Only run is counted, and the others may be nil.
type meteredSteps struct{ before, run, after func() error }

// measure returns the costs of an operation, less the work of the idle cluster.
func (m *meteredCluster) measure(steps meteredSteps, limit counts) countSample {
	untimed := func(steps ...func() error) { require.NoError(m.t, inSequence(steps...)()) }
	repeat := func() countSample {
		untimed(steps.before)
		time.Sleep(37 * time.Millisecond) // This outlasts delayed acknowledgements, and shifts the phase of periodic work.
		s := m.sample(steps.run)
		untimed(steps.after)
		return s
	}
	untimed(steps.before, steps.run, steps.after) // The first use may create internal topics.
	m.placeLeaders()
	var busy, idle []countSample
	for len(busy) < minSamples || len(busy) < maxSamples && !summarise(busy).within(limit) {
		busy = append(busy, repeat())
	}
	for range 2 * minSamples { // The first windows may still contain work that the operation has deferred.
		idle = append(idle, m.sample(func() error { return nil }))
	}
	s, background := summarise(busy), summarise(idle)
	s.work = s.work.minus(background.work)
	if countsAll {
		untimed(steps.before)
		s.copies = countCopies(m.t, func() { m.sample(steps.run) })
		untimed(steps.after)
	}
	return s
}

func TestElapsedTimeDecodesIntoCounts(t *testing.T) {
	path, want := 3*clientHop+14*brokerHop+7*fsyncDelay, counts{1.5, 7, 7, 0}
	require.Equal(t, countSample{counts: want}, decodeElapsed(path))
	require.True(t, decodeElapsed(path).within(want))
	require.Equal(t, time.Millisecond, decodeElapsed(path+time.Millisecond).timers)
	for _, extra := range []time.Duration{clientHop, brokerHop, fsyncDelay, time.Microsecond, 200 * time.Microsecond, time.Second} {
		require.False(t, decodeElapsed(path+extra).within(want), extra)
	}
}
