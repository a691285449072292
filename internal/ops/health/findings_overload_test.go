package health_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
)

func TestPacingIsNoWarning(t *testing.T) {
	for _, cause := range []string{"reader", "replica"} {
		cluster := healthtest.Healthy()
		cluster.Brokers[1].Overload = &client.OverloadStatus{
			Cause: cause, Duration: time.Hour, Class: 8, HeldBack: []client.HeldBack{{Account: "chat", Class: 8}}, HeldBackTotal: 1,
		}
		found := cluster.Diagnose()
		require.Len(t, found, 1)
		require.Equal(t, "info publishers_paced", found[0].Severity.String()+" "+found[0].Code)
		require.Equal(t, "Broker 2 paces the publishers of some partitions, because a "+cause+" is catching up. "+
			"The most urgent class that waits is 8. Held back the longest: chat in class 8.", found[0].Text)
	}
}

func TestOverloadSaysWhoIsHeldBackAndWhy(t *testing.T) {
	for name, c := range map[string]struct {
		status     client.OverloadStatus
		severity   health.Severity
		text, toDo string
		affected   []string
	}{
		"a burst": {
			client.OverloadStatus{Cause: "queue", Duration: 9 * time.Second, Class: 0}, health.Info,
			"for 9s, because appends wait for their partitions. Class 0 is slowed by back-pressure, and less urgent classes get only a trickle.",
			"more partitions", nil,
		},
		"sustained": {
			client.OverloadStatus{
				Cause: "disk", Duration: time.Minute, Class: 16, ReducePercent: 40,
				HeldBack: []client.HeldBack{{Account: "campaigns", Class: 28}, {Class: 16}}, HeldBackTotal: 2,
			}, health.Warning,
			"Broker 2 has been overloaded for 1m0s, because its disk is saturated. Class 16 is reduced by 40%, and less urgent classes get only a " +
				"trickle. Held back the longest: campaigns in class 28, (no account) in class 16.",
			"faster disk", []string{"campaigns in class 28", "(no account) in class 16"},
		},
		"urgent classes, and more accounts than are listed": {
			client.OverloadStatus{
				Cause: "processor", Duration: time.Minute, Class: 15, HeldBack: slices.Repeat([]client.HeldBack{{Account: "a"}}, 100), HeldBackTotal: 105,
			}, health.Critical, "a in class 0 and 100 more.", "more processors", nil,
		},
		"the cause of a later release": {
			client.OverloadStatus{Cause: "network", Duration: time.Minute, Class: 31, ReducePercent: 5}, health.Warning,
			`because it lacks the resource "network". Class 31 is reduced by 5%.`, "Add brokers.", nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := healthtest.Healthy()
			cluster.Brokers[1].Overload = &c.status
			found := cluster.Diagnose()
			require.Len(t, found, 1)
			require.Equal(t, "broker/2/broker_overloaded", found[0].Resource+"/"+found[0].Code)
			require.Equal(t, c.severity, found[0].Severity)
			require.Contains(t, found[0].Text, c.text)
			require.Contains(t, found[0].ToDo, c.toDo)
			require.ElementsMatch(t, c.affected, found[0].Affected)
		})
	}
}
