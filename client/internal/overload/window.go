package overload

import "time"

const (
	// maxQueueing and minQueueing are the queueing delays that a window allows at a reduction of 0 % and 100 %.
	maxQueueing = 100 * time.Millisecond
	minQueueing = 20 * time.Millisecond
	// minWindow keeps batches large enough to be efficient.
	minWindow = 32 << 10
	// The pipe holds at least three full batches, and what is acknowledged within minPipeTime.
	minPipe, minPipeTime = 750 << 10, 250 * time.Millisecond
	// minLatency keeps the rate finite on a coarse clock.
	minLatency = 50 * time.Microsecond
)

// Window limits the unacknowledged bytes on one partition to what the partition acknowledges within a target latency.
//
// A producer that waits for acknowledgements has no rate of its own to reduce by a percentage: it sends as fast as the
// broker answers. What it can give up is the queue that it builds. The target is more than twice the lowest latency, so
// the window grows until the partition is busy, and shrinks only while records queue. All producers that share a broker
// thus keep its queue near the target, however many they are.
//
// The zero value is ready. The owner must synchronise access.
type Window struct {
	bytesPerSecond float64
	lowestLatency  time.Duration
}

// Observe records the latency of a batch, and how many bytes were in flight once it was sent.
func (w *Window) Observe(inFlight int, latency time.Duration) {
	latency = max(latency, minLatency)
	rate := float64(inFlight) / latency.Seconds() // Little's law
	if w.lowestLatency == 0 {
		w.bytesPerSecond, w.lowestLatency = rate, latency
	}
	w.bytesPerSecond += (rate - w.bytesPerSecond) / 4
	w.lowestLatency = min(w.lowestLatency, latency)
}

// Bytes returns the window for a class that is to be reduced by percent.
func (w *Window) Bytes(percent int) int {
	target := 2*w.lowestLatency + maxQueueing - (maxQueueing-minQueueing)*time.Duration(percent)/100
	return int(min(max(minWindow, w.bytesPerSecond*target.Seconds()), 1<<30))
}

// Pipe returns how many bytes in flight keep the partition busy while no class is to be reduced.
func (w *Window) Pipe() int {
	target := max(minPipeTime, w.lowestLatency*3/2)
	return int(min(max(minPipe, w.bytesPerSecond*target.Seconds()), 1<<30))
}
