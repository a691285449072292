package engine

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/workload"
)

type countingFake struct {
	*fake
	partitions int
}

func (f *countingFake) CreateTopic(ctx context.Context, t driver.Topic) error {
	f.partitions += t.Partitions
	return f.fake.CreateTopic(ctx, t)
}

func TestIdlePartitionsAreCreatedAndDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, w := &countingFake{fake: newFake()}, small(func(w *workload.Workload) { w.IdlePartitions = 250 })
		r, err := Run(t.Context(), f, w, Options{pacer: newAlarm})
		require.NoError(t, err)
		requireSound(t, r)
		require.Equal(t, 250+w.PartitionsPerTopic, f.partitions)
		require.Empty(t, f.topics)
	})
}
