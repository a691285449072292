package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestQuartersAddUp(t *testing.T) {
	whole := func(n, published uint64) wire.Quarter {
		return wire.Quarter{Start: n * 900, Seconds: 900, Published: published, Lag: n}
	}
	cut := func(n, published uint64) wire.Quarter {
		return wire.Quarter{Start: n * 900, Seconds: 100, Published: published}
	}
	books := map[protocol.BrokerID][]wire.Quarter{
		1: {whole(1, 1), whole(2, 10), whole(3, 100), whole(4, 1000), cut(5, 7)},
		2: {whole(1, 1), cut(2, 10), whole(4, 1000), cut(5, 7)}, // did not run for a while
		3: {whole(4, 1000), cut(5, 7)},                          // has joined
	}
	type row struct {
		published uint64
		suspect   bool
		missing   []protocol.BrokerID
	}
	rows := func(brokers ...protocol.BrokerID) (all []row) {
		for _, q := range mergeQuarters(brokers, books) {
			all = append(all, row{q.Published, q.Suspect, q.Missing})
		}
		return all
	}
	require.Equal(t, []row{{2, false, nil}, {20, true, nil}, {100, true, []protocol.BrokerID{2}}, {3000, false, nil}, {21, false, nil}}, rows(1, 2, 3))
	require.Equal(t, []protocol.BrokerID{4}, rows(1, 2, 3, 4)[0].missing, "it does not answer")

	books = map[protocol.BrokerID][]wire.Quarter{1: {whole(1, 1), cut(3, 7)}}
	require.Equal(t, []row{{1, false, nil}, {0, true, []protocol.BrokerID{1}}, {7, false, nil}}, rows(1), "no broker ran")
}
