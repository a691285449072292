package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestAReplacementFollowsNobodyWhileItsPredecessorCouldFindAMajority(t *testing.T) {
	type ids = []protocol.BrokerID
	for _, c := range []struct {
		voters, unaware ids
		follows         bool
	}{
		{ids{1, 2, 3}, nil, true},
		{ids{1, 2, 3}, ids{3}, false},
		{ids{1, 2, 3, 4}, ids{3}, true},
		{ids{1, 2, 3, 4, 5}, ids{3}, true},
		{ids{1, 2, 3, 4, 5}, ids{3, 4}, false},
		{ids{2, 3, 4}, ids{3}, true},
	} {
		m := &Manager{answered: map[protocol.BrokerID]bool{}, cfg: Config{
			Self: 1, Inherits: func() bool { return true }, Alive: func(protocol.BrokerID) bool { return true },
			Diverged: func(protocol.TopicPartition) bool { return false },
			Ask: func(_ context.Context, to protocol.BrokerID, _ []byte) ([]byte, error) {
				if slices.Contains(c.unaware, to) {
					return nil, errors.New("refused")
				}
				return json.Marshal(answer{Running: true, Term: 7, Leads: to == 2, Readmitted: to == 2, Voters: c.voters})
			},
		}}
		fence, _ := m.survey(t.Context(), &replica{}, group{others: ids{2, 3, 4, 5}})
		require.Equal(t, c.follows, fence.Leader == 2, "%+v", c)
	}
}

func TestOnlyAnEmptyDirectoryLeavesNewPartitionsUnfenced(t *testing.T) {
	for _, c := range []struct {
		isolated, listed string
		fenced           bool
	}{{reasonEmpty, reasonEmpty, false}, {"outdated", reasonEmpty, true}, {reasonEmpty, "damaged", true}} {
		dir := t.TempDir()
		require.NoError(t, open(t, dir).isolate(c.isolated))
		m := open(t, dir)
		require.NoError(t, m.fenceListed([]placed{{Shard: 16}, {Shard: 17, New: true}}, c.listed, 0))
		require.True(t, fenced(m, 16))
		require.Equal(t, c.fenced, fenced(m, 17), "%+v", c)
	}
}
