package consume_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestCreditCountsConvertedBatches(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		stored, converted := 0, 0
		for i := range protocol.Sequence(10) {
			b := consumetest.AsKafka(consumetest.MakeBatch(1, 200*i, 200, 300))
			native, err := batch.AppendNative(nil, b)
			require.NoError(t, err)
			stored, converted = max(stored, len(b)), max(converted, len(native))
			_, _, err = p.Put(b)
			require.NoError(t, err)
			p.Fill(1, 1, 10)
		}
		require.NotEqual(t, stored, converted)
		o := openReader()
		o.CreditBytes = uint32(4 * stored)
		r := join(t, m, p, o)
		got := r.look()
		require.GreaterOrEqual(t, got.bytes, 4*stored)
		require.Less(t, got.bytes, 4*stored+converted, "at most one batch over")
		r.c.Credit(1 << 20)
		require.EqualValues(t, 2010, r.look().next)
	})
}

func TestFiltersReadKafkaBatches(t *testing.T) {
	builder := batch.NewBuilder(batch.None)
	for _, key := range []string{"a/1", "b/1", "a/2"} {
		require.NoError(t, builder.Add(put(key, "v")))
	}
	native, err := builder.Build(nil, 1, 0, 0)
	require.NoError(t, err)
	synctest.Test(t, func(t *testing.T) {
		p := consumetest.New()
		_, _, err = p.Put(consumetest.AsKafka(native))
		require.NoError(t, err)
		s := newKeyBroker(t, consume.Config{}).open(p, selecting(openReader(), prefixes("a/")))
		require.Equal(t, []string{"a/1", "a/2"}, s.drain().keys())
	})
}
