package grouprecord

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAssignees(t *testing.T) {
	a := kmsg.ConsumerMemberAssignment{Version: 3, UserData: []byte("opaque"), Topics: []kmsg.ConsumerMemberAssignmentTopic{
		{Topic: "a", Partitions: []int32{0, 2}}, {Topic: "b", Partitions: []int32{1}},
	}}
	whole := a.AppendTo(nil)
	want := map[NamedPartition]string{{"a", 0}: "static", {"a", 2}: "static", {"b", 1}: "static"}
	g := Group{ProtocolType: "consumer", Members: []Member{{ID: "m", InstanceID: "static", Assignment: whole}}}
	require.Equal(t, want, g.Assignees(nil))
	for n := range whole {
		g.Members[0].Assignment = whole[:n]
		require.Subset(t, want, g.Assignees(nil), "cut to %d bytes", n)
	}
	g.ProtocolType = "connect"
	require.Empty(t, g.Assignees(nil))
}
