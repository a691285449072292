package console

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/timetext"
	"github.com/trunkline/trunkline/protocol"
)

const (
	defaultRecords, maxRecords = 50, 500
	// maxConcurrentReads is how many partitions are read at a time.
	maxConcurrentReads = 16
	// maxWindow bounds the offsets that a search from the end reads in one go. A window that is interrupted is read
	// again, so it should also have no more than about windowBytes.
	maxWindow   = 1 << 16
	windowBytes = 2 << 20
	// minCredit and maxCredit bound the bytes that a broker may send ahead.
	minCredit, maxCredit = 64 << 10, 1 << 20
)

// records is the answer to somebody who browses.
type records struct {
	Records     []recordRow          `json:"records"`    // the newest first, if they were read from the end
	Next        string               `json:"next"`       // as ?resume it brings those that follow; "": there are none
	Looked      int                  `json:"looked"`     // at so many records
	Leaderless  []protocol.Partition `json:"leaderless"` // partitions that cannot be read now
	LookedBytes int64                `json:"looked_bytes"`
	Stopped     string               `json:"stopped,omitempty"` // the budget that has ended the search: time or bytes
}

// browser is one look at a topic. Each partition is read by itself, and what it has is merged into the first limit records of all.
type browser struct {
	client    *client.Client
	topic     string
	limit     int
	filter    recordFilter
	room      int   // bytes that are shown of each record
	budget    int64 // searchBytes, except in tests
	spent     atomic.Int64
	backward  bool
	compacted bool
	limited   bool      // the user may read only some key prefixes
	since     time.Time // start time for cursors without an offset

	mu  sync.Mutex // guards out
	out records
}

// partitionCursor is the read position in one partition.
type partitionCursor struct {
	*client.PartitionDescription
	at     protocol.Offset   // what is left begins here or, backward, ends before it
	placed bool              // at is known
	found  []protocol.Offset // in the order of reading
}

// browse reads records: ?from=end (the newest), start, an offset or a time, of ?partition or all, at most ?limit.
func (c *Console) browse(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	limit, err := intParam(r, "limit", defaultRecords)
	if err != nil || limit < 1 || limit > maxRecords {
		return nil, badRequestf("limit: %q is not a number from 1 to %d", r.FormValue("limit"), maxRecords)
	}
	b := &browser{client: s.client, topic: r.PathValue("topic"), limit: limit, out: records{Records: []recordRow{}, Leaderless: []protocol.Partition{}}}
	if b.filter, err = newRecordFilter(r); err != nil {
		return nil, err
	}
	if b.room, b.budget = maxShown, c.searchBytes; limit == 1 {
		b.room = math.MaxInt
	}
	room, err := intParam(r, "max_bytes", b.room)
	if err != nil {
		return nil, err
	}
	b.room = min(b.room, room)
	d, err := s.client.Admin().DescribeTopic(ctx, b.topic)
	if err != nil {
		return nil, err
	}
	b.compacted, b.limited = d.Config.Compacted, s.limitedToSomeKeys(ctx, b.topic)
	cursors, err := b.begin(d, cmp.Or(r.FormValue("from"), "end"))
	if err != nil {
		return nil, err
	}
	if cursors, err = narrow(cursors, cmp.Or(r.FormValue("resume"), r.FormValue("partition"))); err != nil {
		return nil, err
	}
	if err := b.read(ctx, cursors); err != nil {
		return nil, err
	}
	if b.out.Next, b.out.LookedBytes = b.resumeToken(cursors), b.spent.Load(); b.out.Next == "" {
		b.out.Stopped = ""
	}
	return &b.out, nil
}

// limitedToSomeKeys reports whether the user may read only some keys of a topic. The answer only selects how to read,
// and the brokers enforce the rights, so an error counts as no.
func (s *pooledClient) limitedToSomeKeys(ctx context.Context, topic string) bool {
	may, err := s.client.Admin().ExplainAccess(ctx, "", client.Rule{Role: protocol.RoleConsume, Topics: topic})
	return err == nil && may.On && may.KeyPrefix+may.KeyPattern != ""
}

// begin returns a cursor for each partition.
func (b *browser) begin(d *client.TopicDescription, from string) ([]*partitionCursor, error) {
	at, err := strconv.ParseUint(from, 10, 64)
	switch {
	case from == "end":
		b.backward, at = true, math.MaxUint64
	case from == "start":
		at = 0
	case err != nil:
		if b.since, err = timetext.ParseTime(from, nil); err != nil {
			return nil, badRequestf("from: %q is neither start, end, an offset nor a time like 2026-03-01T08:00:00Z", from)
		}
	}
	cursors := make([]*partitionCursor, len(d.Partitions))
	for i := range cursors {
		cursors[i] = &partitionCursor{PartitionDescription: &d.Partitions[i], at: protocol.Offset(at), placed: b.since.IsZero()}
	}
	return cursors, nil
}

// narrow leaves the partitions of a list like "0:17,2", and puts each at its offset, if it has one. An empty list leaves all.
func narrow(all []*partitionCursor, list string) (some []*partitionCursor, _ error) {
	if list == "" {
		return all, nil
	}
	named := make([]bool, len(all))
	for item := range strings.SplitSeq(list, ",") {
		partition, offset, placed := strings.Cut(item, ":")
		p, err := strconv.Atoi(partition)
		if err != nil || p < 0 || p >= len(all) {
			return nil, protocol.Errorf(protocol.CodePartitionUnknown, "there is no partition %.40s: the topic has %d", partition, len(all))
		}
		if placed {
			at, err := strconv.ParseUint(offset, 10, 64)
			if err != nil {
				return nil, badRequestf("resume: pass the value of `next` unchanged")
			}
			all[p].at, all[p].placed = protocol.Offset(at), true
		}
		if !named[p] {
			some, named[p] = append(some, all[p]), true
		}
	}
	return some, nil
}

// read advances all cursors until each has found limit records or reached its end, or the search times out.
func (b *browser) read(ctx context.Context, cursors []*partitionCursor) error {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	errs := make([]error, len(cursors))
	var all sync.WaitGroup
	room := make(chan struct{}, maxConcurrentReads)
	for i, s := range cursors {
		if s.Leader == 0 { // it would be waited for
			b.out.Leaderless = append(b.out.Leaderless, s.Partition)
			continue
		}
		s.at = min(max(s.at, s.Start), s.Next)
		room <- struct{}{}
		all.Go(func() {
			defer func() { <-room }()
			defer b.countPassed(s, s.at, s.placed)
			if errs[i] = ctx.Err(); errs[i] == nil && b.backward {
				errs[i] = b.scanBackward(ctx, s)
			} else if errs[i] == nil {
				errs[i] = b.scanForward(ctx, s)
			}
		})
	}
	all.Wait()
	if b.exhausted() {
		b.out.Stopped = "bytes"
	}
	// The brokers keep what they have indexed, so the next request gets further even if this one has found nothing.
	if ctx.Err() != nil && (b.out.Looked > 0 || b.filter.indexed()) {
		b.out.Stopped = "time"
		return nil
	}
	return cmp.Or(errs...)
}

// countPassed counts the offsets that a search by key has passed, because it sees only the records with that key.
// Only the brokers know the offset of a time, so a search from a time counts from its first match.
func (b *browser) countPassed(s *partitionCursor, from protocol.Offset, placed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !placed && len(s.found) > 0 {
		from, placed = s.found[0], true
	}
	if placed && b.filter.indexed() {
		b.out.Looked += int(s.Gaps.Count(min(from, s.at), max(from, s.at)))
	}
}

// exhausted reports whether a search has read all that it may.
func (b *browser) exhausted() bool { return b.filter.selective() && b.spent.Load() >= b.budget }

func (b *browser) scanForward(ctx context.Context, s *partitionCursor) error {
	start := client.AtOffset(s.at)
	switch {
	case s.Start == s.Next, s.placed && s.at == s.Next:
		s.at, s.placed = s.Next, true
		return nil
	case b.exhausted():
		return nil
	case !s.placed:
		start = client.AtTime(b.since)
	}
	var rows []recordRow
	more := true
	err := b.scan(ctx, s, start, func(m *client.Message) bool {
		s.at, s.placed = m.Offset+1, true
		rows = b.take(rows, m)
		more = len(rows) < b.limit && !b.exhausted()
		return more
	})
	if err == nil && more {
		s.at, s.placed = max(s.at, s.Next), true
	}
	b.merge(s, rows)
	return err
}

// scanBackward reads windows of offsets, each before the last and larger than it: logs can only be read forward.
func (b *browser) scanBackward(ctx context.Context, s *partitionCursor) error {
	window := protocol.Offset(b.limit)
	if b.filter.selective() {
		// The first window is small, so that the search advances even under a low quota.
		window = min(window, 1+fitting(s.Gaps.Count(s.Start, s.Next), s.Bytes)*minCredit/windowBytes)
	}
	for s.at > s.Start && len(s.found) < b.limit && !b.exhausted() {
		from := max(s.Start, s.Gaps.Back(s.at, uint64(window)))
		var rows []recordRow
		left := from
		seen, size, crowded := 0, int64(0), false
		window = protocol.Offset(8 * s.Gaps.Count(from, s.at)) // without a bound while there are no records, as compaction leaves long holes
		err := b.scan(ctx, s, client.AtOffset(from), func(m *client.Message) bool {
			if m.Offset < s.at {
				rows, size = b.take(rows, m), size+max(1, recordSize(m))
			}
			if len(rows) > b.limit {
				left, rows = rows[0].Offset+1, rows[1:]
			}
			// A window that grew across a hole may hold millions of records before it. Bisect to find the last of them.
			if seen++; seen > b.maxScanned() && s.Gaps.Skip(m.Offset+1) < s.at {
				window, crowded = protocol.Offset(s.Gaps.Count(m.Offset, s.at)/2), true
				return false
			}
			return s.Gaps.Skip(m.Offset+1) < s.at
		})
		if err != nil {
			return err
		}
		if crowded {
			continue
		}
		if size > 0 {
			window = min(window, fitting(s.Gaps.Count(from, s.at), uint64(size)))
		}
		slices.Reverse(rows)
		s.at = left
		b.merge(s, rows)
	}
	return nil
}

// fitting returns the largest window for a part of the log in which a number of offsets have a size.
func fitting(offsets, size uint64) protocol.Offset {
	return protocol.Offset(min(max(1, float64(offsets)*windowBytes/float64(max(1, size))), maxWindow))
}

// maxScanned is how many records of one window scanBackward reads before it tries a smaller window.
func (b *browser) maxScanned() int {
	if b.filter.selective() {
		return maxWindow
	}
	return 8 * b.limit
}

// scan shows the records of a partition to see until it has enough, or there are no more.
func (b *browser) scan(ctx context.Context, s *partitionCursor, start client.Start, see func(*client.Message) (more bool)) error {
	opts := []client.ReaderOption{client.StartAt(start), client.StopAtEnd(), client.ReadPartitions(s.Partition),
		client.WithCredit(b.credit()), client.OnGap(func(client.Gap) {}), client.OnUnreadable(func(*client.UnreadableError) {})}
	if b.filter.indexed() {
		opts = append(opts, client.WithKeys(client.Key(string(b.filter.key))))
	} else if b.limited { // brokers require a filter then, and narrow it to the permitted keys
		opts = append(opts, client.WithKeys(client.KeyPrefix("")))
	}
	reader, err := b.client.Reader(ctx, b.topic, opts...)
	if err != nil {
		return err
	}
	looked := 0
	defer func() {
		_ = reader.Close(context.WithoutCancel(ctx)) // it remembers nothing
		b.mu.Lock()
		defer b.mu.Unlock()
		b.out.Looked += looked
	}()
	for m, err := range reader.Messages(ctx) {
		if err != nil {
			return err
		}
		b.spent.Add(recordSize(m))
		if !b.filter.indexed() {
			looked++
		}
		if !see(m) {
			break
		}
	}
	return nil
}

// credit grows as a search goes on, because what is sent beyond a window is wasted, and counts against the user's quota.
func (b *browser) credit() int {
	switch {
	case !b.filter.selective():
		return minCredit
	case b.backward:
		return int(min(max(minCredit, b.spent.Load()/2), maxCredit))
	}
	return maxCredit
}

// take appends a record if it is one of those sought.
func (b *browser) take(rows []recordRow, m *client.Message) []recordRow {
	if !b.filter.matches(m) {
		return rows
	}
	row := newRecordRow(m, b.room)
	row.Deleted = b.compacted && m.Value == nil
	return append(rows, row)
}

// merge adds the next rows of a partition in order of append time. The rows of one partition keep their order even if
// the clocks jumped.
func (b *browser) merge(s *partitionCursor, rows []recordRow) {
	for _, r := range rows {
		s.found = append(s.found, r.Offset)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.out.Records
	last := len(old) // behind this partition's earlier rows
	for last > 0 && old[last-1].Partition != s.Partition {
		last--
	}
	if len(s.found) > len(rows) && (last == 0 || old[last-1].Offset != s.found[len(s.found)-len(rows)-1]) {
		return // the row before these was not among the first
	}
	merged, old := slices.Clone(old[:last]), old[last:]
	for len(merged) < b.limit && len(old)+len(rows) > 0 {
		if len(old) == 0 || len(rows) > 0 && b.before(&rows[0], &old[0]) {
			merged, rows = append(merged, rows[0]), rows[1:]
		} else {
			merged, old = append(merged, old[0]), old[1:]
		}
	}
	b.out.Records = append(b.out.Records[:0], merged...)
}

func (b *browser) before(x, y *recordRow) bool {
	return b.backward == (cmp.Or(x.Appended.Compare(y.Appended), cmp.Compare(x.Partition, y.Partition)) > 0)
}

// resumeToken encodes where each partition with more records continues: at its first record that was not returned, or
// where reading ended.
func (b *browser) resumeToken(cursors []*partitionCursor) string {
	shown := map[protocol.Partition]int{}
	for _, r := range b.out.Records {
		shown[r.Partition]++
	}
	var list []string
	for _, s := range cursors {
		if n := shown[s.Partition]; n < len(s.found) && b.backward {
			s.at = s.found[n] + 1
		} else if n < len(s.found) {
			s.at = s.found[n]
		}
		switch {
		case s.Leader == 0:
		case !s.placed:
			list = append(list, fmt.Sprint(s.Partition))
		case b.backward && s.at > s.Start, !b.backward && s.at < s.Next:
			list = append(list, fmt.Sprintf("%d:%d", s.Partition, s.at))
		}
	}
	return strings.Join(list, ",")
}
