package state

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// pass restarts the partition, and begins a later command with a confirmed time.
func (p *compacted) pass(ms int64) {
	p.restart()
	p.now += ms
	p.s.BeginOps(&Command{version: VersionSafeguards, kind: kindTimedOps})
}

func (p *compacted) visible() (n int) {
	require.NoError(p.t, p.view().Entries(nil, nil, func(_ []byte, e keyindex.Entry) bool {
		if !e.Deleted {
			n++
		}
		return true
	}))
	return n
}

func (p *compacted) transact(o Op) protocol.Code {
	r, _, err := p.s.ApplyTransaction(&p.store, o, p.now)
	require.NoError(p.t, err)
	return r.Code
}

// eachEnd runs a test with n keys that end when it calls end, once by their time to live and once by their lease.
func eachEnd(t *testing.T, n int, test func(t *testing.T, p *compacted, end func())) {
	for name, o := range map[string]attr.KeyOptions{"ttl": {TTLMillis: 10}, "lease": {Lease: 7}} {
		t.Run(name, func(t *testing.T) {
			p := newCompacted(t, keyindex.Config{})
			p.pass(0)
			p.apply(KeysExpire())
			p.apply(LeaseGrant(keyindex.Lease{ID: 7}))
			var writes []keyWrite
			for i := range n {
				writes = append(writes, keyWrite{fmt.Sprint(i), "v", o})
			}
			require.Zero(t, p.write(writes...))
			test(t, p, func() {
				p.pass(10)
				p.apply(LeaseRevoke(7))
			})
		})
	}
}

func TestKeysEndTogether(t *testing.T) {
	eachEnd(t, 3000, func(t *testing.T, p *compacted, end func()) {
		full := p.s.Keys.Bytes
		p.apply(KeysConfigure(keyindex.Config{MaxBytes: full}))
		end()
		require.Zero(t, p.visible())
		require.Greater(t, p.s.Keys.Keys, uint64(1000), "no sweep has reached the last keys")

		before := p.s.Next
		require.Equal(t, protocol.CodeConditionFailed, p.write(keyWrite{"2999", "w", attr.KeyOptions{Conditional: true, IfRevision: 3000}}).Rejected())
		require.Equal(t, before+1, p.s.Next, "watchers get the tombstone")
		check := wire.TransactionPart{Checks: []wire.KeyCheck{{Key: []byte("2998"), Revision: 2999}}}
		require.Equal(t, protocol.CodeConditionFailed, p.transact(TransactionPrepare(Transaction{Producer: 5, Deadline: 1e6}, OnlyPart, &check)))

		require.Zero(t, p.write(keyWrite{key: "large", value: strings.Repeat("v", int(full)-100)}).Code)
		require.Equal(t, protocol.CodeLimitExceeded, p.write(keyWrite{key: "more", value: strings.Repeat("v", 200)}).Code)
		require.Equal(t, 1, p.visible())
	})
}

func TestPreparedTransactionDefersTheEndOfItsKeys(t *testing.T) {
	for _, commit := range []bool{true, false} {
		eachEnd(t, 3, func(t *testing.T, p *compacted, end func()) {
			first, second := Transaction{Producer: 5, Deadline: 1e6}, Transaction{Producer: 6, Deadline: 1e6}
			reads := wire.TransactionPart{Checks: []wire.KeyCheck{{Key: []byte("0"), Revision: 1}}}
			part := reads
			part.Batches = [][]byte{p.build(keyWrite{key: "1", value: "confirmed"})}
			require.Zero(t, p.transact(TransactionPrepare(first, OnlyPart, &part)))
			end()
			p.apply(KeysExpire())
			require.Equal(t, 2, p.visible())
			due, err := p.view().NextSweep()
			require.NoError(t, err)
			require.Greater(t, due, p.now, "the leader must not sweep in vain")
			require.Equal(t, protocol.CodeTransactionConflict, p.transact(TransactionPrepare(second, OnlyPart, &reads)))

			p.pass(1)
			require.Zero(t, p.transact(TransactionEnd(first, commit)))
			left := map[bool]int{true: 1}[commit]
			require.Equal(t, left, p.visible())
			_, deleted := p.apply(KeysExpire())
			require.Len(t, deleted, 2-left)
			require.NoError(t, p.view().Rows(nil, func(key, _ []byte) bool {
				require.NotContains(t, "hxpeb", string(key[:1]))
				return true
			}))
		})
	}
}

func TestUnconfirmedTimeEndsNoKey(t *testing.T) {
	eachEnd(t, 1, func(t *testing.T, p *compacted, _ func()) {
		p.now += 1e9
		p.s.BeginOps(&Command{version: VersionSafeguards, kind: kindOps})
		p.write(keyWrite{key: "other", value: "v"})
		require.Equal(t, 2, p.visible())
	})
}

func TestWritersCannotOutrunExpiry(t *testing.T) {
	p := newCompacted(t, keyindex.Config{TTLMillis: 100})
	for i := range 200 {
		p.pass(100)
		p.write(keyWrite{key: fmt.Sprint(i), value: "v"})
		require.Less(t, p.s.Keys.Keys, uint64(15))
	}
}
