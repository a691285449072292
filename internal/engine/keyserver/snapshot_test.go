package keyserver

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestSnapshotOutlastsAPageThatMustBeRepeated(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		var pending atomic.Bool
		c := w.open(Client{Authorize: func(*wire.KeyRequest) (all *keyscope.Scope, err error) {
			if pending.Swap(false) {
				err = errTransactionPending
			}
			return all, err
		}})
		w.put("a", "old", attr.KeyOptions{})
		w.put("b", "old", attr.KeyOptions{})
		page := wire.KeyRequest{Op: wire.KeyList, Limit: 1, Snapshot: 1, Values: true}
		page.From = c.call(page).Resume
		w.put("b", "new", attr.KeyOptions{})
		pending.Store(true)
		require.Equal(t, protocol.CodeOverloaded, c.call(page).Code)
		require.Equal(t, "old", string(c.call(page).Entries[0].Value))
	})
}
