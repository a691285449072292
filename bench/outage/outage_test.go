package outage

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slowStep takes a second each to hit two nodes, to hold them and to restore them.
func slowStep() Step {
	slow := Each(func(context.Context, int) error { time.Sleep(time.Second); return nil })
	aim := func(context.Context) ([]int, error) { return []int{1, 2}, nil }
	return Step{Aim: aim, Hit: slow, Hold: time.Second, Restore: slow}
}

func TestStepsFollowTheScheduleUntilOneFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		at := func(s int) time.Time { return begin.Add(time.Duration(s) * time.Second) }
		from := func(s int) Times { return Times{at(s), at(s + 1), at(s + 2), at(s + 3)} }
		steps := []Step{slowStep(), slowStep(), slowStep(), slowStep(), slowStep()}
		steps[0].At, steps[0].Every = at(5), time.Hour
		steps[1].Wait = 2 * time.Second
		steps[2].Every = 10 * time.Second
		steps[3].Restore = func(context.Context, []int) error { return errors.New("disk lost") }
		done, err := Run(t.Context(), steps...)
		require.Equal(t, []Times{from(5), from(10), from(20)}, done)
		require.EqualError(t, err, "did not come back: disk lost")
	})
}

func TestCancelledRunRestoresOnlyOnRequest(t *testing.T) {
	for _, always := range []bool{false, true} {
		ctx, cancel := context.WithCancel(t.Context())
		s, restored := slowStep(), false
		s.AlwaysRestore = always
		s.Hit = func(context.Context, []int) error { cancel(); return nil }
		s.Restore = func(ctx context.Context, _ []int) error { restored = ctx.Err() == nil; return nil }
		_, err := Run(ctx, s)
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, always, restored)
	}
}

func TestBusiestLeader(t *testing.T) {
	leaders := Leaders{3, 3, 0, 0, 0, 2, 1, 2}
	require.Equal(t, 2, leaders.Busiest())
	require.Equal(t, []int32{5, 7}, leaders.LedBy(2))
	require.Zero(t, Leaders{0, 0}.Busiest())
}
