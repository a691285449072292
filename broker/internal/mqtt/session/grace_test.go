package session_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
)

func TestChangesOfCoordinatorDoNotPostponeAWillForEver(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		plug := device
		plug.Will = &backend.Will{Topic: "m", Record: record("k", "offline")}
		c := w.start().connect(plug)
		c.Ending("server_shutting_down", 30)
		c.Close(true, 60)
		for range 2 {
			time.Sleep(14 * time.Second)
			w.replaceCoordinators()
		}
		require.Empty(t, w.log())
		time.Sleep(7 * time.Second)
		require.Equal(t, []string{"offline"}, w.log())
	})
}
