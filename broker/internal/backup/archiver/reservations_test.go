package archiver

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/archive"
)

func TestWhichCutsKeepReservations(t *testing.T) {
	changed, excluded := []archive.Group{{Shard: 1}}, []archive.Group{{Shard: 1, Excluded: true}}
	for name, k := range map[string]struct {
		last, cut archive.Cut
		stalled   time.Duration
		want      bool
	}{
		"a round":                      {last: archive.Cut{Seq: 5}, cut: archive.Cut{Groups: changed}, want: true},
		"a round across a renewal":     {last: archive.Cut{Seq: 6, Reserved: true}, cut: archive.Cut{Groups: changed}, want: true},
		"a round across a release":     {last: archive.Cut{Seq: 6}, cut: archive.Cut{Groups: changed}},
		"a renewal":                    {last: archive.Cut{Seq: 5, Reserved: true}, want: true},
		"a renewal after a release":    {last: archive.Cut{Seq: 5}},
		"a renewal while rounds fail":  {last: archive.Cut{Seq: 5, Reserved: true}, stalled: time.Minute},
		"a new exclusion":              {last: archive.Cut{Seq: 5, Reserved: true}, cut: archive.Cut{Groups: excluded}},
		"an exclusion that lasts":      {last: archive.Cut{Seq: 5, Groups: excluded}, cut: archive.Cut{Groups: []archive.Group{{Shard: 2}}}},
		"an exclusion that has passed": {last: archive.Cut{Seq: 5, Groups: excluded}, cut: archive.Cut{Groups: changed}, want: true},
	} {
		c := coordinator{state: new(archive.State).Next(&k.last), roundStart: roundStart{seq: 5}, succeededAt: time.Now().Add(-k.stalled)}
		require.False(t, c.keepsReservations(&k.cut), "%s without a lease", name)
		k.cut.LeaseMs = 30_000
		require.Equal(t, k.want, c.keepsReservations(&k.cut), name)
	}
}
