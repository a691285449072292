package access

import (
	"cmp"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol/wire"
)

// reachedFor is how long a limit counts as reached after it last held a client back.
const reachedFor = 10 * time.Second

// reachedLimit records the period in which one limit of a quota has held clients back.
type reachedLimit struct {
	value        uint64 // of the limit then; a limit that has been changed since is not reported
	since, until time.Time
}

// note records that a client is held back for a time, and returns that time.
func (r *reachedLimit) note(value uint64, now time.Time, pause time.Duration) time.Duration {
	if pause > 0 {
		if !r.holds(value, now) {
			*r = reachedLimit{value: value, since: now}
		}
		if until := now.Add(pause); until.After(r.until) {
			r.until = until
		}
	}
	return pause
}

func (r *reachedLimit) holds(value uint64, now time.Time) bool {
	return r.value == value && now.Before(r.until.Add(reachedFor))
}

// byteLimit returns the record of the limit that applies to a direction, given that direction's own rate.
func (m *accountMeter) byteLimit(direction int, own uint64) *reachedLimit {
	if own == 0 {
		return &m.reachedBytes
	}
	return &m.reachedDirection[direction]
}

func (m *accountMeter) noteRefusal(connections int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reachedConnections.note(uint64(connections), time.Now(), time.Nanosecond)
}

func (m *accountMeter) reached(account *Record, now time.Time) (all []wire.ReachedQuota) {
	m.mu.Lock()
	defer m.mu.Unlock()
	check := func(limit string, r *reachedLimit, value uint64) {
		if r.holds(value, now) {
			all = append(all, wire.ReachedQuota{Account: account.Name, Limit: limit, Value: value, SinceMillis: uint64(max(0, now.Sub(r.since).Milliseconds()))})
		}
	}
	check("bytes_per_second", &m.reachedBytes, account.Quota.BytesPerSecond)
	check("publish_bytes_per_second", &m.reachedDirection[publishedBytes], account.Quota.PublishBytesPerSecond)
	check("consume_bytes_per_second", &m.reachedDirection[consumedBytes], account.Quota.ConsumeBytesPerSecond)
	check("records_per_second", &m.reachedRecords, account.Quota.RecordsPerSecond)
	check("connections", &m.reachedConnections, uint64(account.Quota.Connections))
	return all
}

// Reached returns the limits that are holding clients back, those that began first at the front.
func (m *Meters) Reached(t *Table, now time.Time) (all []wire.ReachedQuota) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, meter := range m.by {
		if account, known := t.Find(name); known {
			all = append(all, meter.reached(account, now)...)
		}
	}
	slices.SortStableFunc(all, func(a, b wire.ReachedQuota) int {
		return cmp.Or(cmp.Compare(b.SinceMillis, a.SinceMillis), cmp.Compare(a.Account, b.Account))
	})
	return all
}

// UsageOf returns what an account uses on this broker, without the space of its topics.
func (m *Meters) UsageOf(account *Record, now time.Time) wire.Usage {
	m.mu.Lock()
	defer m.mu.Unlock()
	meter := m.by[account.Name]
	if meter == nil {
		return wire.Usage{}
	}
	t := meter.traffic()
	return wire.Usage{
		Connections: uint32(meter.connections + len(meter.optional)), Reached: meter.reached(account, now),
		PublishedBytes: t.PublishedBytes, PublishedRecords: t.PublishedRecords, ConsumedBytes: t.ConsumedBytes,
	}
}
