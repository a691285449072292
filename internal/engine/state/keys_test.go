package state

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// keyWrite is a record for a compacted partition. An empty value deletes the key.
type keyWrite struct {
	key, value string
	attr.KeyOptions
}

// compacted is a compacted partition with one producer.
type compacted struct {
	t     *testing.T
	s     State
	store keyindex.Memory
	now   int64
	seq   protocol.Sequence
}

func newCompacted(t *testing.T, c keyindex.Config) *compacted {
	p := &compacted{t: t, s: New(10, 10), now: 1000}
	r, _ := p.apply(KeysConfigure(c))
	require.Zero(t, r)
	return p
}

// apply returns the result of an operation, and why it has deleted each key.
func (p *compacted) apply(o Op) (Result, map[string]string) {
	r, tombstones, err := p.s.ApplyKeys(&p.store, o, p.now)
	require.NoError(p.t, err)
	deleted := map[string]string{}
	if tombstones == nil {
		return r, deleted
	}
	require.LessOrEqual(p.t, len(tombstones), keyindex.MaxTombstoneBytes)
	it, err := batch.Records(tombstones, batch.ReadOptions{})
	require.NoError(p.t, err)
	for record, ok := it.Next(); ok; record, ok = it.Next() {
		if _, twice := deleted[string(record.Key)]; twice || record.Value != nil {
			p.t.Fatalf("the tombstone of %q is repeated or has the value %q", record.Key, record.Value)
		}
		deleted[string(record.Key)] = string(record.Headers[0].Value)
	}
	require.Equal(p.t, p.s.Next, it.Header().BaseOffset+protocol.Offset(len(deleted)))
	return r, deleted
}

func (p *compacted) build(writes ...keyWrite) []byte {
	builder := batch.NewBuilder(batch.None)
	for _, w := range writes {
		r := batch.Record{Key: []byte(w.key), Headers: w.Set(nil), Timestamp: 7}
		if w.value != "" {
			r.Value = []byte(w.value)
		}
		require.NoError(p.t, builder.Add(r))
	}
	b, err := builder.Build(nil, 1, 0, p.seq)
	require.NoError(p.t, err)
	return b
}

func (p *compacted) send(b []byte) Result {
	h, err := batch.Check(b, len(b))
	require.NoError(p.t, err)
	r, _, _, err := p.s.AppendKeys(&p.store, b, &h, p.now)
	require.NoError(p.t, err)
	_, p.seq, _ = p.s.Producer(1)
	return r
}

func (p *compacted) write(writes ...keyWrite) Result { return p.send(p.build(writes...)) }

func (p *compacted) view() *keyindex.View {
	v, err := keyindex.NewView(&p.store)
	require.NoError(p.t, err)
	require.Equal(p.t, p.s.Keys, v.Summary)
	require.NoError(p.t, v.Verify(func(int) error { return nil }))
	return v
}

// restart replaces the state by what its checkpoint decodes to.
func (p *compacted) restart() {
	b := p.s.AppendCheckpoint(nil, CheckpointMagic, testPartition, 1)
	p.s = New(10, 10)
	_, err := p.s.DecodeCheckpoint(b, CheckpointMagic, testPartition)
	require.NoError(p.t, err)
	require.Equal(p.t, b, p.s.AppendCheckpoint(nil, CheckpointMagic, testPartition, 1))
}

// modelKey is what the model knows of a key that has a value or a tombstone.
type modelKey struct {
	keyWrite
	offset            protocol.Offset
	appended, expires int64
	orphaned          bool // the record that owned it has been superseded
}

// keyModel states the rules of a compacted partition without an index.
type keyModel struct {
	*compacted
	rng      *rand.Rand
	config   keyindex.Config
	keys     map[string]*modelKey
	leases   map[protocol.LeaseID]bool
	granted  protocol.LeaseID
	next     protocol.Offset
	last     []byte // the last batch that used up sequences
	repeated Result // the answer to repeating it
	seen     map[string]int
}

func (m *keyModel) revision(key string) protocol.Revision {
	if k := m.keys[key]; k != nil && k.value != "" {
		return protocol.RevisionAt(k.offset)
	}
	return 0
}

func (m *keyModel) drawLease() protocol.LeaseID {
	return max(m.granted, 3) - protocol.LeaseID(m.rng.IntN(3))
}

func (m *keyModel) drawWrite() (w keyWrite) {
	w.key = fmt.Sprintf("%c/%d", 'a'+m.rng.IntN(3), m.rng.IntN(4))
	if m.rng.IntN(5) > 0 {
		w.value = fmt.Sprint(m.rng.Uint32())
	}
	switch m.rng.IntN(12) {
	case 0, 1:
		w.Conditional, w.IfRevision = true, m.revision(w.key)
	case 2:
		w.Conditional, w.IfRevision = true, protocol.Revision(m.rng.IntN(2))*protocol.Revision(m.next)
	case 3, 4:
		w.TTLMillis = 1 + m.rng.Int64N(100)
	case 5, 6:
		w.Lease = m.drawLease()
	case 7:
		w.ReleaseLease = m.drawLease()
	case 8:
		w.OwnsPrefix = []byte{byte('a' + m.rng.IntN(3))}
	}
	return w
}

func (m *keyModel) rejection(writes []keyWrite) protocol.Code {
	for _, w := range writes {
		if w.Lease != 0 && !m.leases[w.Lease] || w.ReleaseLease != 0 && !m.leases[w.ReleaseLease] {
			return protocol.CodeLeaseNotFound
		}
		if w.Conditional && w.IfRevision != m.revision(w.key) {
			return protocol.CodeConditionFailed
		}
	}
	return 0
}

func (m *keyModel) values() (n int) {
	for key := range m.keys {
		n += int(min(1, m.revision(key)))
	}
	return n
}

func (m *keyModel) fits(writes []keyWrite) bool {
	has, n := map[string]bool{}, m.values()
	for _, w := range writes {
		has[w.key] = w.value != ""
	}
	for key, value := range has {
		if n -= int(min(1, m.revision(key))); value {
			n++
		}
	}
	return n <= int(m.config.MaxKeys)
}

func (m *keyModel) put(w keyWrite) {
	k := &modelKey{keyWrite: w, offset: m.next, appended: m.now}
	if w.value == "" {
		k.Lease, k.OwnsPrefix = 0, nil
	} else if ttl := cmp.Or(w.TTLMillis, int64(m.config.TTLMillis)); ttl > 0 {
		k.expires = m.now + ttl
	}
	if old := m.keys[w.key]; old != nil && old.OwnsPrefix != nil && string(old.OwnsPrefix) != string(k.OwnsPrefix) {
		for key, owned := range m.keys {
			owned.orphaned = owned.orphaned || strings.HasPrefix(key, string(old.OwnsPrefix))
		}
	}
	delete(m.leases, w.ReleaseLease)
	m.keys[w.key] = k
	m.next++
}

func (m *keyModel) append() {
	writes := make([]keyWrite, 1+m.rng.IntN(3))
	for i := range writes {
		writes[i] = m.drawWrite()
	}
	b := m.build(writes...)
	switch r, code := m.send(b), m.rejection(writes); {
	case code != 0:
		m.seen[code.String()]++
		require.Equal(m.t, code, r.Rejected())
		m.last, m.repeated = b, r
	case !m.fits(writes):
		m.seen["full"]++
		require.Equal(m.t, protocol.CodeLimitExceeded, r.Code)
	default:
		require.Equal(m.t, Result{A: uint64(m.next)}, r)
		m.last, m.repeated = b, Result{A: r.A, B: 1}
		for _, w := range writes {
			m.put(w)
		}
	}
}

// deletes applies an operation, which must delete exactly the keys for which due is true.
func (m *keyModel) deletes(o Op, due func(*modelKey) bool) {
	var want []string
	for key, k := range m.keys {
		if k.value != "" && due(k) {
			want = append(want, key)
		}
	}
	_, deleted := m.apply(o)
	require.ElementsMatch(m.t, want, slices.Collect(maps.Keys(deleted)))
	require.NoError(m.t, m.view().Records(m.next, m.s.Next, func(r *keyindex.Record) bool { // the order is the index's choice
		m.seen[deleted[string(r.Key)]]++
		m.put(keyWrite{key: string(r.Key)})
		return true
	}))
}

func (m *keyModel) sweep() {
	due, err := m.view().NextSweep()
	require.NoError(m.t, err)
	before, next := len(m.keys), m.next
	maps.DeleteFunc(m.keys, func(_ string, k *modelKey) bool {
		return k.value == "" && k.appended+int64(m.config.TombstoneMillis) <= m.now
	})
	m.seen["purged"] += before - len(m.keys)
	m.deletes(KeysExpire(), func(k *modelKey) bool { return k.orphaned || k.expires != 0 && k.expires <= m.now })
	if len(m.keys) != before || m.next != next {
		require.LessOrEqual(m.t, due, m.now, "the leader would not have swept")
	}
}

func (m *keyModel) step() {
	m.now += m.rng.Int64N(10)
	switch m.rng.IntN(12) {
	case 0:
		m.granted++
		r, _ := m.apply(LeaseGrant(keyindex.Lease{ID: m.granted, TTLMillis: 5000}))
		if len(m.leases) == int(m.config.MaxLeases) {
			require.Equal(m.t, protocol.CodeLimitExceeded, r.Code)
		} else {
			require.Zero(m.t, r)
			m.leases[m.granted] = true
		}
	case 1:
		id := m.drawLease()
		m.deletes(LeaseRevoke(id), func(k *modelKey) bool { return k.Lease == id && m.leases[id] })
		delete(m.leases, id)
	case 2:
		m.sweep()
	case 3:
		if m.restart(); m.last != nil {
			require.Equal(m.t, m.repeated, m.send(m.last))
		}
	default:
		m.append()
	}
}

func (m *keyModel) check() {
	v, want, got := m.view(), map[string]string{}, map[string]string{}
	for key, k := range m.keys {
		want[key] = fmt.Sprint(k.offset, k.value, k.expires, k.Lease, m.revision(key))
	}
	require.NoError(m.t, v.Entries(nil, nil, func(key []byte, e keyindex.Entry) bool {
		r, err := v.Record(e.Offset)
		require.NoError(m.t, err)
		got[string(key)] = fmt.Sprint(e.Offset, string(r.Value), e.ExpiresAt, e.Lease, e.Revision())
		return true
	}))
	require.Equal(m.t, want, got)
	require.Equal(m.t, []int{int(m.next), m.values(), len(m.leases)}, []int{int(v.Next), int(v.Keys), int(v.Leases)})

	ms, first, afterOld := m.now-m.rng.Int64N(100), m.next, protocol.Offset(0)
	for _, k := range m.keys {
		if k.appended >= ms {
			first = min(first, k.offset)
		} else {
			afterOld = max(afterOld, k.offset+1)
		}
	}
	found, err := v.OffsetForTime(ms, m.next)
	require.NoError(m.t, err)
	require.Equal(m.t, first, found)
	found, err = v.AgePoint(ms, m.next)
	require.NoError(m.t, err)
	require.Equal(m.t, afterOld, found)
}

func TestKeysAgainstAModel(t *testing.T) {
	seen := map[string]int{}
	for seed := range testsize.Seeds(10, 2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			config := keyindex.Config{MaxKeys: 8, MaxLeases: 3, TTLMillis: seed % 2 * 200, TombstoneMillis: 60}
			m := &keyModel{
				compacted: newCompacted(t, config), rng: rand.New(rand.NewPCG(seed, 1)), config: config,
				keys: map[string]*modelKey{}, leases: map[protocol.LeaseID]bool{}, seen: seen,
			}
			for range 400 {
				m.step()
				m.check()
			}
		})
	}
	for _, event := range []string{"ttl", "lease", "owner", "purged", "full", protocol.CodeConditionFailed.String(), protocol.CodeLeaseNotFound.String()} {
		require.Positive(t, seen[event], event)
	}
}

// TestLargeDeletionsTakeSeveralSweeps also checks that a key written after the deletion began is kept.
func TestLargeDeletionsTakeSeveralSweeps(t *testing.T) {
	const keys = 2500
	for reason, o := range map[string]attr.KeyOptions{"ttl": {TTLMillis: 5}, "lease": {Lease: 1}, "owner": {}} {
		p := newCompacted(t, keyindex.Config{})
		p.apply(LeaseGrant(keyindex.Lease{ID: 1}))
		writes := make([]keyWrite, keys)
		for i := range writes {
			writes[i] = keyWrite{fmt.Sprintf("part/%04d", i), "v", o}
		}
		p.write(writes...)
		p.now += 5
		_, deleted := p.apply(LeaseRevoke(1))
		if reason == "owner" {
			p.write(keyWrite{"whole", "v", attr.KeyOptions{OwnsPrefix: []byte("part/")}}, keyWrite{key: "whole"})
		}
		p.write(keyWrite{key: "part/2499", value: "again"})
		for range 3 {
			_, more := p.apply(KeysExpire())
			require.LessOrEqual(t, len(more), 1024)
			maps.Copy(deleted, more)
			p.restart()
		}
		require.Len(t, deleted, keys-1, reason)
		require.Equal(t, reason, deleted["part/2000"])
		due, err := p.view().NextSweep()
		require.NoError(t, err)
		require.EqualValues(t, keyindex.Never, due)
	}
}

func TestLeaseGrants(t *testing.T) {
	p, lease := newCompacted(t, keyindex.Config{}), keyindex.Lease{ID: 1, TTLMillis: 5000, Owner: "billing"}
	grant := func(l keyindex.Lease) protocol.Code {
		r, _ := p.apply(LeaseGrant(l))
		return r.Code
	}
	require.Zero(t, grant(lease))
	require.Zero(t, grant(lease))
	require.Equal(t, protocol.CodeInUse, grant(keyindex.Lease{ID: 1, TTLMillis: 5000, Owner: "other"}))
	require.Equal(t, protocol.CodeInvalidRequest, grant(keyindex.Lease{}))
	p.write(keyWrite{"kept", "v", attr.KeyOptions{Lease: 1, ReleaseLease: 1}})
	require.Equal(t, protocol.CodeLeaseNotFound, grant(lease), "a delayed grant must not revive a released lease")
	_, deleted := p.apply(LeaseRevoke(1))
	require.Empty(t, deleted)
}

func TestFullPartitionOnlyShrinks(t *testing.T) {
	p, value := newCompacted(t, keyindex.Config{MaxBytes: 250}), strings.Repeat("v", 100)
	require.Zero(t, p.write(keyWrite{key: "a", value: value}, keyWrite{key: "b", value: value}).Code)
	refused := p.write(keyWrite{key: "c", value: value})
	require.ErrorContains(t, refused.Err(Append(nil)), "the partition is full")
	p.apply(KeysConfigure(keyindex.Config{MaxBytes: 50}))
	require.Equal(t, protocol.CodeLimitExceeded, p.write(keyWrite{key: "a", value: value + "v"}).Code)
	require.Zero(t, p.write(keyWrite{key: "a", value: value}).Code)
	require.Zero(t, p.write(keyWrite{key: "b"}).Code)
	require.Equal(t, protocol.CodeInvalidRequest, p.write(keyWrite{key: strings.Repeat("k", protocol.MaxKeyBytes+1)}).Code)
	require.EqualValues(t, 1, p.view().Keys)
}

// TestKeyFormatsAreFrozen covers every kind of row, because snapshots carry them and replicas compare the rest.
func TestKeyFormatsAreFrozen(t *testing.T) {
	p := newCompacted(t, keyindex.Config{MaxBytes: 1 << 20, MaxKeys: 100, MaxLeases: 10, TombstoneMillis: 5000})
	p.apply(LeaseGrant(keyindex.Lease{ID: 1, TTLMillis: 5000, Owner: "billing"}))
	p.apply(LeaseGrant(keyindex.Lease{ID: 2, TTLMillis: 5000}))
	p.write(keyWrite{"a", "1", attr.KeyOptions{Lease: 1, TTLMillis: 300}}, keyWrite{"b", "2", attr.KeyOptions{Lease: 2, OwnsPrefix: []byte("b/")}})
	p.write(keyWrite{"a", "rejected", attr.KeyOptions{Conditional: true}})
	_, tombstones, err := p.s.ApplyKeys(&p.store, LeaseRevoke(2), 1100)
	require.NoError(t, err)
	var rows, kinds []byte
	require.NoError(t, p.view().Rows(nil, func(key, value []byte) bool {
		rows = append(append(append(append(rows, byte(len(key))), key...), byte(len(value))), value...)
		kinds = append(kinds, key[0])
		return true
	}))
	require.Equal(t, "bekklmoopt", string(kinds))
	golden(t, "key_rows", rows)
	golden(t, "key_tombstones", tombstones)
	golden(t, "checkpoint_keys", p.s.AppendCheckpoint(nil, CheckpointMagic, testPartition, 1))
}

func TestRefusedBatchesEvictNoProducer(t *testing.T) {
	p := newCompacted(t, keyindex.Config{MaxKeys: 1})
	require.Zero(t, p.write(keyWrite{key: "a", value: "1"}).Code)
	for id := range protocol.ProducerID(20) {
		builder := batch.NewBuilder(batch.None)
		require.NoError(t, builder.Add(batch.Record{Key: []byte("b"), Value: []byte("1")}))
		b, err := builder.Build(nil, id+2, 0, 0)
		require.NoError(t, err)
		require.Equal(t, protocol.CodeLimitExceeded, p.send(b).Code)
	}
	_, _, known := p.s.Producer(1)
	require.True(t, known)
}
