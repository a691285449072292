package alarm

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
)

func TestOverloadRaisesOneAlarmThatFollowsWhoIsHeldBack(t *testing.T) {
	const id = "broker/2/broker_overloaded"
	p, c := newScenario(t), healthtest.Healthy()
	o := &client.OverloadStatus{Cause: "disk", Duration: 9 * time.Second, Class: 28, HeldBack: []client.HeldBack{{Account: "campaigns", Class: 28}}}
	c.Brokers[1].Overload = o
	require.Empty(t, p.see(9*time.Second, c.Diagnose()...), "a burst raises no alarm")
	o.Duration = time.Minute
	require.Equal(t, "raised "+id+" major", p.see(time.Minute, c.Diagnose()...))
	p.act(Action{Kind: Acknowledged, Alarm: id})
	o.Cause, o.ReducePercent = "processor", 70
	require.Empty(t, p.see(time.Minute, c.Diagnose()...))
	o.HeldBack = append(o.HeldBack, client.HeldBack{Account: "chat", Class: 16})
	require.Equal(t, "changed "+id+" major", p.see(time.Minute, c.Diagnose()...), "another account is held back")
	o.Class = 2
	require.Equal(t, "changed "+id+" critical", p.see(time.Minute, c.Diagnose()...))
	require.Equal(t, "cleared "+id+" critical", p.see(time.Minute))
}

func TestAnIntermittentOverloadRaisesOneAlarm(t *testing.T) {
	p, c := newScenario(t), healthtest.Healthy()
	c.Brokers[1].Overload = &client.OverloadStatus{Cause: "disk", Duration: time.Minute, Class: 28}
	said := ""
	for range 20 {
		said += p.see(time.Second, c.Diagnose()...) + p.see(2*time.Second)
	}
	require.Equal(t, "raised broker/2/broker_overloaded major", said)
}
