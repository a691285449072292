package native

import (
	"strings"
	"testing"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestAuditSaysWhatWasAskedFor, whether it was done or not.
func TestAuditSaysWhatWasAskedFor(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var audit backendtest.AuditLog
		w := newWorld(t, func(c *config) { c.Audit = audit.Record })
		w.Govern(backendtest.EveryRole())
		seek := func(p protocol.Partition, remove bool) wire.Request {
			return wire.Request{AlterSubscription: &wire.AlterSubscription{Topic: 1, Subscription: "s", Cursors: []wire.AlterCursor{
				{Partition: p, Delete: remove, To: wire.From{Kind: wire.FromOffset, Value: 5}},
			}}}
		}
		root, _ := w.as("administer")
		for want, r := range map[string]wire.Request{
			"create_topic | topic t2: Partitions=2 RetentionBytes=9 | ok": {
				CreateTopic: &wire.CreateTopic{Name: "t2", Partitions: 2, RequestID: 90, Config: wire.TopicConfig{RetentionBytes: 9}},
			},
			"alter_topic | topic t: RetentionMillis=0 | ok":                                        {AlterTopic: &wire.AlterTopic{Name: "t", RetentionMillis: new(uint64(0))}},
			"delete_topic | topic t | ok":                                                          {DeleteTopic: &wire.DeleteTopic{ID: 1}},
			"alter_subscription | subscription s of topic t, partition 0 deleted | ok":             seek(0, true),
			"alter_subscription | subscription s of topic t, partition 3 to offset 5 | not_leader": seek(3, false),
			"change_access | identity x created, claim noc (groups=noc) added | ok": {ChangeAccess: &wire.ChangeAccess{
				Identity: "x", Create: true, Add: []wire.Credential{{Name: "noc", Proof: protocol.ProofClaim, Match: "groups=noc"}},
			}},
		} {
			w.request(root, &r)
			audit.RequireOne(t, want)
		}
		w.request(root, &wire.Request{WakeKeys: &wire.WakeKeys{Topic: 1, Subscription: "s", Keys: []string{"k"}}})
		require.Len(t, audit.Take(), 1, "waking keys is a change")

		c, _ := w.as("stranger")
		for want, r := range map[string]wire.Request{
			"delete_topic | topic t | forbidden":                  {DeleteTopic: &wire.DeleteTopic{Name: "t"}},
			"cluster_status |  | forbidden":                       {ClusterStatus: &wire.ClusterStatusRequest{}},
			"subscriptions | topic t | forbidden":                 {Subscriptions: &wire.SubscriptionsRequest{Topic: 1}},
			"list_parked | subscription s of topic t | forbidden": {ListParked: &wire.ListParked{Topic: 1, Subscription: "s"}},
			// A program that does not find its topic asks why, and never opens a stream.
			"publish | topic t | forbidden": {ExplainAccess: &wire.ExplainAccess{Role: protocol.RolePublish, Topic: "t"}},
		} {
			w.request(c, &r)
			audit.RequireOne(t, want)
		}
		w.open(c, protocol.KindConsumeOpen, (&wire.ConsumeOpen{Topic: 1, Subscription: "s", Consumer: "c"}).Append(nil))
		audit.RequireOne(t, "consume | subscription s of topic t | forbidden")

		w.request(c, &wire.Request{CreateTopic: &wire.CreateTopic{Name: strings.Repeat("x", 60_000)}})
		require.Less(t, len(audit.Take()[0].Target), 1000, "who may do nothing must not be able to fill the audit")
	})
}

// TestRefusalsNameNoTopicOfOthers: IDs are easy to count through.
func TestRefusalsNameNoTopicOfOthers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Meta.Add(wire.TopicInfo{ID: 2, Name: "merger", Partitions: make([]wire.PartitionInfo, 1)})
		w.Govern(backendtest.EveryRole())
		c, _ := w.as("stranger")
		for name, o := range backendtest.Streams(protocol.TopicPartition{Topic: 2}, 1) {
			require.NotContains(t, w.open(c, o.Kind, o.Frame.Append(nil)).Message, "merger", name)
		}
		for _, r := range []wire.Request{
			{DeleteTopic: &wire.DeleteTopic{ID: 2}}, {DeleteTopic: &wire.DeleteTopic{ID: 2, Name: "u"}},
			{AlterSubscription: &wire.AlterSubscription{Topic: 2, Subscription: "s"}}, {WakeKeys: &wire.WakeKeys{Topic: 2}}, {ListParked: &wire.ListParked{Topic: 2}},
			{PartitionState: &wire.PartitionStateRequest{Topic: 2}}, {Subscriptions: &wire.SubscriptionsRequest{Topic: 2}},
		} {
			require.NotContains(t, w.request(c, &r).Error.Message, "merger")
		}
	})
}
