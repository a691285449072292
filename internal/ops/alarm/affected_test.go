package alarm

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/ops/health"
)

func TestAnAlarmReportsEachNewTopic(t *testing.T) {
	const id = "cluster/replicas_differ"
	differ := func(topics ...string) health.Finding {
		return health.Finding{Severity: health.Critical, Code: "replicas_differ", Resource: "cluster", Affected: topics}
	}
	p := newScenario(t)
	require.Equal(t, "raised "+id+" critical", p.see(time.Minute, differ("a")))
	require.True(t, p.tell(Event{Kind: Acknowledged, By: "noc", Time: p.now, Alarm: p.state.Active()[0]}))
	require.Empty(t, p.see(time.Minute, differ("a", "a")))
	require.Equal(t, "changed "+id+" critical", p.see(time.Minute, differ("b", "a")))
	require.Nil(t, p.state.Active()[0].Acknowledged)
	require.Empty(t, p.see(time.Minute, differ("b")), "a recovery is no news")
	require.Equal(t, "changed "+id+" critical", p.see(time.Minute, differ("c")))

	var many []string
	for n := range 2 * maxAffected {
		many = append(many, fmt.Sprint("t", n))
	}
	require.NotEmpty(t, p.see(time.Minute, differ(many...)))
	require.Len(t, p.state.Active()[0].Affected.Names, maxAffected)
	require.NotEmpty(t, p.see(time.Minute, differ(append(many, "z")...)))
	require.Empty(t, p.see(time.Minute, differ(many[1:]...)))
}
