package archive

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// countRecords returns the number of records in a checked batch that have offsets below end.
func countRecords(h *batch.Header, b []byte, end protocol.Offset) (uint64, error) {
	switch {
	case end <= h.BaseOffset:
		return 0, nil
	case !h.Sparse:
		return uint64(min(end, h.Next()) - h.BaseOffset), nil
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return 0, err
	}
	n := uint64(0)
	for _, ok := it.Next(); ok && it.Offset() < end; _, ok = it.Next() {
		n++
	}
	return n, it.Err()
}

// explainFull says how to finish an import that has met a limit, even if the original had the same.
func explainFull(err error, t *client.Topic) error {
	refusesWhenFull := (t.Config.Compacted || t.Config.QueueRetention) && t.Config.RetentionBytes != 0
	if !refusesWhenFull || !errors.Is(err, client.ErrLimitExceeded) {
		return err
	}
	why := "imported keys that predate the topic's time to live are larger than the originals"
	if t.Config.QueueRetention {
		why = "an export also holds finished records whose space had not been freed yet"
	}
	return fmt.Errorf("%w; %s: raise the limit (topic alter --retention-bytes) and run the same import again, "+
		"which continues where it stopped", err, why)
}

// keyRestorer rewrites the records of one compacted partition for an import.
type keyRestorer struct {
	released   map[protocol.LeaseID]bool // leases whose keys were kept; at most one for each exported record
	defaultTTL int64                     // the topic's, in milliseconds
	// salvaged says that records may come from the log. Only the key index adds the topic's time to live to a record.
	salvaged bool
}

// newKeyRestorer reads a partition's file to find the released leases, since a release follows the keys that it keeps.
func (m *Manifest) newKeyRestorer(ctx context.Context, dir string, part *Partition) (*keyRestorer, error) {
	k := &keyRestorer{released: map[protocol.LeaseID]bool{}, defaultTTL: m.Topic.Retention.Milliseconds(), salvaged: part.Salvaged != nil}
	if m.Topic.LogCompaction { // its retention is no time to live
		k.defaultTTL = 0
	}
	return k, m.eachBatch(dir, part, func(b []byte) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		it, err := batch.Records(b, batch.ReadOptions{Checked: true})
		if err != nil || !it.Contains(attr.ReleaseLease) {
			return err
		}
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			if o, err := attr.ParseKeyOptions(r.Headers); err == nil && o.ReleaseLease != 0 {
				k.released[o.ReleaseLease] = true
			}
		}
		return it.Err()
	})
}

// rewrite removes a record's condition and lease, and shortens its time to live to what is left of it. A value that
// has ended, or whose lease has, expires as soon as the topic is resumed. Its tombstone then gets a new offset, and so
// reaches the consumers that had received the value.
func (k *keyRestorer) rewrite(r *batch.Record, appendTime, now int64) error {
	if r.Key == nil { // it was written before compaction was turned on
		r.Key = []byte{}
	}
	old, err := attr.ParseKeyOptions(r.Headers)
	if err != nil {
		return fmt.Errorf("key %.64q: %w", r.Key, err)
	}
	o := attr.KeyOptions{OwnsPrefix: old.OwnsPrefix}
	ttl := old.TTLMillis
	if ttl == 0 && k.salvaged {
		ttl = k.defaultTTL
	}
	switch {
	case r.Value == nil:
	case old.Lease != 0 && !k.released[old.Lease]:
		o.TTLMillis = 1
	case ttl == 0 && k.defaultTTL == 0:
	case ttl == 0, ttl == attr.MaxTTLMillis: // the key never expires, whatever the topic's time to live is now
		o.TTLMillis = attr.MaxTTLMillis
	default:
		o.TTLMillis = max(1, min(appendTime+ttl-now, ttl, attr.MaxTTLMillis))
	}
	r.Headers = o.Set(r.Headers)
	return nil
}
