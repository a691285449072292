package controller

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

func TestACopyIsNotErasedWhileReplicasDiffer(t *testing.T) {
	for _, which := range []protocol.TopicPartition{{Topic: 1}, meta.Metadata} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.meta.catchUp()
			r.meta.register(4)
			topic := r.meta.create("a", 1, 3)
			var resolved atomic.Bool
			cfg := r.config()
			cfg.Diverged = func(tp protocol.TopicPartition) bool { return tp == which && !resolved.Load() }
			r.start(cfg)
			defer r.c.Close()
			r.meta.end(r.meta.move(topic, 0, 4, 1), false)
			time.Sleep(time.Hour)
			require.Contains(t, r.host.stored(), topic.Partitions[0].Shard)
			require.True(t, r.c.Ready())
			resolved.Store(true)
			time.Sleep(time.Minute)
			r.tidy()
		})
	}
}

func TestDivergedReplicasAreNeitherRepairedNorPromoted(t *testing.T) {
	tp, differs := protocol.TopicPartition{Topic: 1}, errors.New("differs")
	cfg := newRig(t).config()
	cfg.Diverged = func(protocol.TopicPartition) bool { return true }
	cfg.Compare = func(context.Context, uint64, protocol.BrokerID) error { return differs }
	c, err := newController(cfg)
	require.NoError(t, err)
	require.ErrorIs(t, c.VerifyReplica(t.Context(), 1, 2), differs)

	_, err = parseAnswer(c.AnswerFetch(2, appendFetch(nil, tp, 0, 1)))
	require.ErrorContains(t, err, "differ")
	f := newFetcher(func(context.Context, protocol.BrokerID, []byte) ([]byte, error) { return []byte{0, 0, 1}, nil })
	f.diverged = cfg.Diverged
	_, err = f.of(tp, func() []protocol.BrokerID { return []protocol.BrokerID{2} })(t.Context(), 0, 1)
	require.ErrorContains(t, err, "differ")
}
