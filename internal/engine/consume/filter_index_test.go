package consume_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol/wire"
)

func openPattern(pattern string, latest bool) *wire.ConsumeOpen {
	return selecting(openReader(), &wire.KeySelection{Latest: latest, Filters: []wire.KeyFilter{{Kind: wire.FilterPattern, Text: []byte(pattern)}}})
}

func TestFilteredStreamReadsAboutWhatItReceives(t *testing.T) {
	for _, source := range []string{"log", "compacted", "latest"} {
		t.Run(source, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, p := newKeyBroker(t, consume.Config{CacheBytes: 1}), consumetest.New()
				if source != "log" {
					p = consumetest.NewCompacted(keyindex.Config{})
				}
				for i := range 100 {
					p.Write(numbered(fmt.Sprintf("fleet/state/%d-", i), 100)...)
				}
				if source == "compacted" {
					p.SetStart(10_000)
				}
				b.open(p, openPattern("fleet/+/1-1", source == "latest")).drain()
				p.Write(put("fleet/config/50-7", "v"))
				s := b.open(p, openPattern("fleet/+/50-7", source == "latest")).drain()
				require.Equal(t, []string{"fleet/state/50-7", "fleet/config/50-7"}, s.keys())
				require.Less(t, s.c.TakeScanned(), 200<<10, "all records count as 1.4 MB")
			})
		})
	}
}

func TestSnapshotKeepsItsValuesWhileTheFilterIndexMovesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.NewCompacted(keyindex.Config{})
		p.Write(numbered("fleet/state/", 200)...)
		p.Write(put("fleet/a/7", "old"), put("fleet/b/7", "old"))
		o := openPattern("fleet/+/7", true)
		o.CreditBytes, o.StopAtEnd = 1, true
		slow := b.open(p, o).drain()
		for range 10 { // enough for the index to be built again
			p.Write(append(numbered("fleet/state/", 200), put("fleet/b/7", "new"))...)
			require.Equal(t, map[string]string{"fleet/state/7": "v", "fleet/a/7": "old", "fleet/b/7": "new"},
				fold(b.open(p, openPattern("fleet/+/7", true)).drain().got))
		}
		slow.c.Credit(1 << 20)
		require.Equal(t, map[string]string{"fleet/state/7": "v", "fleet/a/7": "old", "fleet/b/7": "old"}, fold(slow.drain().got))
	})
}
