package console

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
)

// traffic is what a broker, or all of them, did in the last seconds. null: not known yet, or nothing was published.
type traffic struct {
	Published *float64 `json:"records_in_s"`
	Bytes     *float64 `json:"bytes_in_s"`
	Delivered *float64 `json:"records_out_s"`
	// From a batch being read by its leader to being acknowledged.
	P50 *float64 `json:"publish_p50_ms"`
	P99 *float64 `json:"publish_p99_ms"`
}

// trafficRates is the rates of which traffic is made. Those of brokers can be added, which percentiles cannot.
type trafficRates struct {
	published, bytes, delivered float64
	batches                     map[time.Duration]float64 // by the upper bound of their latency; nil: nothing is known
}

// trafficRatesOf takes the newest counters of a broker.
func (m *responseCache) trafficRatesOf(b *client.BrokerStatus) trafficRates {
	t := b.Traffic
	if t == nil {
		return trafficRates{}
	}
	return newTrafficRates(t, m.rates(fmt.Sprint("broker ", b.ID), trafficCounts(t)...))
}

func trafficCounts(t *client.Traffic) []uint64 {
	counts := []uint64{t.Published, t.PublishedBytes, t.Delivered}
	for _, l := range t.Latency {
		counts = append(counts, l.Batches)
	}
	return counts
}

// newTrafficRates takes the rates of trafficCounts, which are nil if they are not known.
func newTrafficRates(t *client.Traffic, r []float64) trafficRates {
	if r == nil {
		return trafficRates{}
	}
	f := trafficRates{r[0], r[1], r[2], map[time.Duration]float64{}}
	for i, l := range t.Latency {
		f.batches[l.UpTo] = r[3+i]
	}
	return f
}

func (f *trafficRates) add(o trafficRates) {
	if f.batches == nil && o.batches != nil {
		f.batches = map[time.Duration]float64{}
	}
	f.published, f.bytes, f.delivered = f.published+o.published, f.bytes+o.bytes, f.delivered+o.delivered
	for upTo, n := range o.batches {
		f.batches[upTo] += n
	}
}

func (f trafficRates) traffic() traffic {
	if f.batches == nil {
		return traffic{}
	}
	return traffic{&f.published, &f.bytes, &f.delivered, f.quantile(0.5), f.quantile(0.99)}
}

// quantile is in milliseconds, and assumes that batches are spread evenly within their bucket, as Prometheus does.
func (f trafficRates) quantile(q float64) *float64 {
	rank := 0.0
	for _, n := range f.batches {
		rank += q * n
	}
	var from time.Duration
	for _, upTo := range slices.Sorted(maps.Keys(f.batches)) {
		n := f.batches[upTo]
		if n > 0 && rank <= n {
			return new((float64(from) + float64(upTo-from)*rank/n) / float64(time.Millisecond))
		}
		rank, from = rank-n, upTo
	}
	return nil
}
