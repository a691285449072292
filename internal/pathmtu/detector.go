// Package pathmtu detects that the path of a QUIC connection has stopped carrying full-size packets, which RFC 8899
// calls a black hole.
//
// quic-go raises its packet size through path MTU discovery but never lowers it, and it ignores ICMP. If the MTU
// shrinks, it retransmits oversized packets for ever, while acknowledgements and pings keep the connection alive. The
// remedy is a new connection, which starts at [udp.FirstPacket] and discovers the new MTU.
//
// Only the sender can see the problem, so clients and brokers each run a [Detector] for their own direction. It reads
// quic-go's counters and needs no support from the peer. A black hole takes one of two forms:
//
//  1. Oversized packets fill the congestion window. Nothing is acknowledged, although the peer is alive.
//  2. The window has room for small packets. They are acknowledged, and each acknowledgement reveals a loss.
//
// Random loss differs from the second form: sooner or later the congestion window grows, or the sender has nothing left
// to retransmit.
package pathmtu

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/protocol/udp"
)

// ErrBlackHole is the reason for closing a connection on which a [Detector] has found a black hole.
var ErrBlackHole = errors.New("large packets are being lost; the path MTU has probably shrunk")

const (
	// CheckInterval is the longest time that should pass between calls of [Detector.Check] while a connection sends.
	CheckInterval = 500 * time.Millisecond
	// The symptoms must last for minDuration, and for minRoundTrips round trips with their usual variation.
	minDuration   = 2 * time.Second
	minRoundTrips = 12
	// minLosses is how many separate losses the second form requires.
	minLosses = 3
	// maxAckDelay is how long quic-go may delay an acknowledgement. It is also the shortest time between two samples.
	maxAckDelay = 25 * time.Millisecond
	// maxPacket is quic-go's largest packet. More unacknowledged bytes than this are not just a lost MTU probe.
	maxPacket = 1452
	// smallPacket is a generous size for a packet that carries only an acknowledgement or a ping.
	smallPacket = 128
)

// Detector watches the packets that one side of a connection sends. Its fields must be set before the first Check.
type Detector struct {
	// Stats returns the connection's counters. A change of PacketsReceived means that the peer is alive.
	Stats func() quic.ConnectionStats
	// Probe, if set, asks the peer for a packet without going through the congestion window.
	Probe func()
	// Expected, if set, reports whether there is other evidence of a black hole. The first symptom then suffices.
	Expected func() bool
	// OnBlackHole is called at most once, on the Detector's goroutine. It should close the connection.
	OnBlackHole func()
	// Done is closed when the connection has ended.
	Done <-chan struct{}

	last     quic.ConnectionStats // at the previous Check
	sampling atomic.Bool
	blocked  atomic.Bool
}

// Blocked reports whether the connection shows the first form of a black hole, however briefly. A caller that is about
// to reset its streams must ask first: the reset discards the oversized data, and with it the symptoms.
func (d *Detector) Blocked() bool { return d.blocked.Load() }

// Check compares the counters with those of the previous call. If they are suspicious, it starts a goroutine that
// samples them until the case is decided or the connection ends. It does not block, and calls must not overlap.
func (d *Detector) Check() {
	stats := d.Stats()
	c := compare(d.last, stats)
	d.last = stats
	suspicious := c.lost && !c.windowGrew || !c.acked && c.largeBytes > maxPacket
	if !suspicious || !d.sampling.CompareAndSwap(false, true) {
		return
	}
	go func() {
		if d.Expected != nil && d.Expected() || d.confirm(stats, c) {
			d.OnBlackHole()
			return
		}
		d.blocked.Store(false)
		d.sampling.Store(false)
	}()
}

// confirm samples the counters, starting from the suspicious change c, and reports whether there is a black hole.
func (d *Detector) confirm(last quic.ConnectionStats, c change) bool {
	e := evidence{start: time.Now(), lastAck: time.Now()}
	if !c.acked {
		e.unackedBytes = c.largeBytes
	}
	timer := time.NewTimer(maxAckDelay)
	defer timer.Stop()
	for {
		select {
		case <-d.Done:
			return false
		case <-timer.C:
		}
		now, stats := time.Now(), d.Stats()
		roundTrip := stats.SmoothedRTT + 4*stats.MeanDeviation
		e.duration, e.probeTimeout = max(minDuration, minRoundTrips*roundTrip), roundTrip+maxAckDelay
		e.add(now, compare(last, stats))
		last = stats
		if blackHole, decided := e.verdict(now); decided {
			return blackHole
		}
		d.blocked.Store(!e.peerAlive.IsZero())
		if d.Probe != nil && e.overdue(now) && e.peerAlive.IsZero() {
			d.Probe()
		}
		// Retransmissions back off while nothing is acknowledged, and so does the sampling.
		timer.Reset(min(max(maxAckDelay, now.Sub(e.lastAck)/8), CheckInterval))
	}
}

// change is what has happened between two readings of the counters.
type change struct {
	largeBytes int  // a lower bound of the bytes that were sent in large packets
	lost       bool // at least a large packet's worth of bytes was declared lost
	acked      bool // some packet was acknowledged
	received   bool // a packet has arrived
	windowGrew bool
}

func compare(before, after quic.ConnectionStats) change {
	return change{
		largeBytes: max(0, int(after.BytesSent-before.BytesSent)-smallPacket*int(after.PacketsSent-before.PacketsSent)),
		lost:       after.BytesLost > before.BytesLost+udp.FirstPacket,
		acked:      after.LatestRTT != before.LatestRTT, // It is in nanoseconds, so two samples practically never agree.
		received:   after.PacketsReceived != before.PacketsReceived,
		windowGrew: after.CongestionWindow > before.CongestionWindow,
	}
}

// evidence accumulates the samples of one suspicion.
type evidence struct {
	duration     time.Duration // how long the symptoms must last
	probeTimeout time.Duration // after which QUIC retransmits an unacknowledged packet

	start        time.Time
	acks, losses int // samples with an acknowledgement, and with a loss
	windowGrew   bool
	idleSince    time.Time // the first acknowledgement after the last large packet; zero if there was none

	lastAck      time.Time
	unackedBytes int       // sent in large packets since lastAck
	peerAlive    time.Time // when a packet first arrived while acknowledgements were overdue; zero if none has
}

func (e *evidence) add(now time.Time, c change) {
	e.windowGrew = e.windowGrew || c.windowGrew
	e.unackedBytes += c.largeBytes
	if c.lost {
		e.losses++
	}
	if c.largeBytes > udp.FirstPacket/2 {
		e.idleSince = time.Time{}
	}
	switch {
	case c.acked:
		e.acks++
		e.lastAck, e.unackedBytes, e.peerAlive = now, 0, time.Time{}
		if e.idleSince.IsZero() {
			e.idleSince = now
		}
	case c.received && e.overdue(now) && e.peerAlive.IsZero():
		e.peerAlive = now
	}
}

// overdue reports whether large packets have been unacknowledged for so long that it matters whether the peer is alive.
func (e *evidence) overdue(now time.Time) bool {
	return e.unackedBytes > maxPacket && now.Sub(e.lastAck) >= e.probeTimeout
}

// verdict reports whether the evidence is sufficient, and if so, whether it shows a black hole. The case stays open while
// the peer is silent, because heartbeats decide whether it is dead.
func (e *evidence) verdict(now time.Time) (blackHole, decided bool) {
	switch {
	case e.windowGrew, !e.idleSince.IsZero() && now.Sub(e.idleSince) > 3*e.probeTimeout:
		return false, true
	case !e.peerAlive.IsZero():
		// A peer that has just resumed after a pause needs some time to acknowledge what is in its socket buffer.
		return true, now.Sub(e.lastAck) >= e.duration && now.Sub(e.peerAlive) >= e.duration/2
	case now.Sub(e.start) < e.duration:
		return false, false
	case e.losses >= minLosses:
		// Some acknowledgements are for packets older than the oversized one, so not every one reveals a loss.
		return 3*e.losses >= e.acks, true
	}
	return false, e.acks > 3*minLosses
}
