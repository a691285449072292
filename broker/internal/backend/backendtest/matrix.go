package backendtest

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/audit"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// EveryRole returns an identity for each role, one that is limited to a key prefix, one with rights on other topics,
// and one with no rights.
func EveryRole() map[string][]wire.Rule {
	return map[string][]wire.Rule{
		"publish":    {{Role: protocol.RolePublish, Topics: "t"}},
		"consume":    {{Role: protocol.RoleConsume, Topics: "t", Subscription: "billing*"}},
		"manage":     {{Role: protocol.RoleManage, Topics: "t*"}},
		"observe":    {{Role: protocol.RoleObserve}},
		"administer": {{Role: protocol.RoleAdminister}},
		"stranger":   {{Role: protocol.RoleManage, Topics: "u*"}},
		"prefix": {
			{Role: protocol.RolePublish, Topics: "t", KeyPrefix: "a/"}, {Role: protocol.RoleConsume, Topics: "t", KeyPrefix: "a/"},
		},
		"nothing": nil,
	}
}

// These are the sets of identities of EveryRole that may do something.
var (
	Everybody  = slices.Collect(maps.Keys(EveryRole()))
	onlyRoot   = []string{"administer"}
	watchers   = []string{"observe", "administer"}
	managers   = []string{"manage", "administer"}
	publishers = []string{"publish", "prefix", "manage", "administer"}
	consumers  = []string{"consume", "manage", "administer"}
	keyUsers   = []string{"publish", "prefix", "consume", "manage", "administer"}
	seeing     = []string{"publish", "prefix", "consume", "manage", "observe", "administer"}
)

// RequestRow is one request, and the identities that may make it.
type RequestRow struct {
	Request wire.Request
	By      []string
}

// Requests has a row for each kind of request. A key is the name of the request's field, followed by more words if the
// kind has several rows. The roles are on topic "t".
func Requests() map[string]RequestRow {
	rows := map[string]RequestRow{
		"InitProducer":               {wire.Request{InitProducer: &wire.InitProducer{Name: "p"}}, []string{"publish", "prefix", "manage", "administer", "stranger"}},
		"CreateTopic":                {wire.Request{CreateTopic: &wire.CreateTopic{Name: "t2", RequestID: 90}}, managers},
		"DeleteTopic":                {wire.Request{DeleteTopic: &wire.DeleteTopic{ID: 1}}, managers},
		"DeleteTopic by name":        {wire.Request{DeleteTopic: &wire.DeleteTopic{Name: "t"}}, managers},
		"DeleteTopic by own name":    {wire.Request{DeleteTopic: &wire.DeleteTopic{Name: "u", ID: 1}}, managers},
		"AlterTopic":                 {wire.Request{AlterTopic: &wire.AlterTopic{Name: "t"}}, managers},
		"Metadata":                   {wire.Request{Metadata: &wire.MetadataRequest{}}, Everybody},
		"PartitionState":             {wire.Request{PartitionState: &wire.PartitionStateRequest{Topic: 1}}, seeing},
		"ClusterStatus":              {wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}}, watchers},
		"Subscriptions":              {wire.Request{Subscriptions: &wire.SubscriptionsRequest{Topic: 1}}, seeing},
		"Responders":                 {wire.Request{Responders: &wire.Responders{Topic: 1}}, seeing},
		"ListGroupOffsets":           {wire.Request{ListGroupOffsets: &wire.ListGroupOffsets{}}, Everybody},
		"ListGroupOffsets topic":     {wire.Request{ListGroupOffsets: &wire.ListGroupOffsets{Topic: 1}}, seeing},
		"ImportGroupOffsets":         {wire.Request{ImportGroupOffsets: &wire.ImportGroupOffsets{Topic: 1, Group: "billing"}}, consumers},
		"ImportGroupOffsets other":   {wire.Request{ImportGroupOffsets: &wire.ImportGroupOffsets{Topic: 1, Group: "other"}}, managers},
		"MeasureLag":                 {wire.Request{MeasureLag: &wire.MeasureLag{Topic: 1}}, seeing},
		"SetBrokerState":             {wire.Request{SetBrokerState: &wire.SetBrokerState{Broker: 2, State: protocol.BrokerDrained}}, onlyRoot},
		"ListMoves":                  {wire.Request{ListMoves: &wire.ListMoves{}}, watchers},
		"ClusterPlan":                {wire.Request{ClusterPlan: &wire.ClusterPlanRequest{}}, watchers},
		"ResumeRetention":            {wire.Request{ResumeRetention: &wire.ResumeRetention{}}, onlyRoot},
		"RaiseLevel":                 {wire.Request{RaiseLevel: &wire.RaiseLevel{Level: 2}}, onlyRoot},
		"AlterSubscription":          {wire.Request{AlterSubscription: &wire.AlterSubscription{Topic: 1, Subscription: "billing"}}, consumers},
		"AlterSubscription other":    {wire.Request{AlterSubscription: &wire.AlterSubscription{Topic: 1, Subscription: "other"}}, managers},
		"AlterSubscription own":      {wire.Request{AlterSubscription: &wire.AlterSubscription{Topic: 1, Subscription: "prefix.s"}}, managers},
		"SubscriptionPolicy":         {policyRequest("other", nil), seeing},
		"SubscriptionPolicy set":     {policyRequest("billing", &wire.Policy{}), consumers},
		"SubscriptionPolicy other":   {policyRequest("other", &wire.Policy{}), managers},
		"SubscriptionPolicy dead":    {policyRequest("billing", &wire.Policy{DeadLetterTo: "else where"}), onlyRoot}, // a missing topic would count as a refusal
		"ListProducers":              {wire.Request{ListProducers: &wire.ListProducers{}}, watchers},
		"DeleteProducer":             {wire.Request{DeleteProducer: &wire.DeleteProducer{Name: "p"}}, onlyRoot},
		"Access":                     {wire.Request{Access: &wire.Access{}}, Everybody},
		"ChangeAccess":               {wire.Request{ChangeAccess: &wire.ChangeAccess{Switch: new(true)}}, onlyRoot},
		"ChangeAccess create":        {wire.Request{ChangeAccess: &wire.ChangeAccess{Identity: "t.app", Create: true}}, managers},
		"ChangeAccess quota":         {wire.Request{ChangeAccess: &wire.ChangeAccess{Identity: "manage", Quota: &wire.QuotaChange{}}}, onlyRoot},
		"ExplainAccess":              {wire.Request{ExplainAccess: &wire.ExplainAccess{Role: protocol.RoleObserve}}, Everybody},
		"ExplainAccess other":        {wire.Request{ExplainAccess: &wire.ExplainAccess{Identity: "somebody", Role: protocol.RoleObserve}}, watchers},
		"ListClients":                {wire.Request{ListClients: &wire.ListClients{}}, watchers},
		"ListQuarters":               {wire.Request{ListQuarters: &wire.ListQuarters{}}, watchers},
		"VerifyReplicas":             {wire.Request{VerifyReplicas: &wire.VerifyReplicas{}}, onlyRoot},
		"KeepReplica":                {wire.Request{KeepReplica: &wire.KeepReplica{Topic: 1, Broker: 2}}, onlyRoot},
		"RecoverCluster":             {wire.Request{RecoverCluster: &wire.RecoverCluster{DryRun: true}}, onlyRoot},
		"CommitTransaction":          {commitRequest(wire.TransactionPart{Batches: [][]byte{consumetest.MakeBatch(0, 0, 1, 1)}}), []string{"publish", "manage", "administer"}},
		"CommitTransaction cursor":   {commitRequest(wire.TransactionPart{Cursors: []wire.CursorAck{{Subscription: "billing"}}}), consumers},
		"CommitTransaction other":    {commitRequest(wire.TransactionPart{Cursors: []wire.CursorAck{{Subscription: "other"}}}), managers},
		"CommitTransaction own":      {commitRequest(wire.TransactionPart{Cursors: []wire.CursorAck{{Subscription: "prefix.s"}}}), []string{"prefix", "manage", "administer"}},
		"CommitTransaction job":      {commitRequest(wire.TransactionPart{Jobs: []wire.JobAck{{Subscription: "prefix.jobs"}}}), managers},
		"CommitTransaction check":    {commitRequest(wire.TransactionPart{Checks: []wire.KeyCheck{{Key: []byte("b/")}}}), []string{"publish", "consume", "manage", "administer"}},
		"ListTransactions":           {wire.Request{ListTransactions: &wire.ListTransactions{}}, Everybody},
		"ListTransactions partition": {wire.Request{ListTransactions: &wire.ListTransactions{Partition: new(protocol.Partition)}}, nil},
		"AbortTransaction":           {wire.Request{AbortTransaction: &wire.AbortTransaction{ID: "x"}}, onlyRoot},
		"JoinTransaction":            {wire.Request{JoinTransaction: &wire.JoinTransaction{ID: "x"}}, nil},
		"CheckTransaction":           {wire.Request{CheckTransaction: &wire.CheckTransaction{}}, nil},
		"ApplyTransaction":           {wire.Request{ApplyTransaction: &wire.ApplyTransaction{Topic: 1}}, nil},
		"UpdateSessions":             {wire.Request{UpdateSessions: &wire.UpdateSessions{}}, nil},
		"UpdateSessionGroup":         {wire.Request{UpdateSessionGroup: &wire.UpdateSessionGroup{}}, nil},
		"EvictSession":               {wire.Request{EvictSession: &wire.EvictSession{}}, nil},
		"ReadPartition":              {wire.Request{ReadPartition: &wire.ReadPartition{Topic: 1}}, nil},
		"ListSessions":               {wire.Request{ListSessions: &wire.ListSessions{}}, watchers},
		"ListSessions partition":     {wire.Request{ListSessions: &wire.ListSessions{Partition: new(protocol.Partition)}}, nil},
		"DescribeSession":            {wire.Request{DescribeSession: &wire.DescribeSession{ID: "x"}}, watchers},
		"DeleteSession":              {wire.Request{DeleteSession: &wire.DeleteSession{ID: "x"}}, onlyRoot},
		"ReadSession":                {wire.Request{ReadSession: &wire.ReadSession{ID: "x"}}, nil},
	}
	maps.Copy(rows, queueRequests())
	maps.Copy(rows, monitoringRequests())
	return rows
}

// monitoringRequests has the rows for statistics, usage and connections.
func monitoringRequests() map[string]RequestRow {
	return map[string]RequestRow{
		"ListTopicStats":    {wire.Request{ListTopicStats: &wire.ListTopicStats{}}, Everybody},
		"ReadHistory":       {wire.Request{ReadHistory: &wire.ReadHistory{}}, watchers},
		"ReadHistory topic": {wire.Request{ReadHistory: &wire.ReadHistory{Topic: 1}}, seeing},
		"CloseClient":       {wire.Request{CloseClient: &wire.CloseClient{}}, onlyRoot},
		"ReadUsage":         {wire.Request{ReadUsage: &wire.ReadUsage{Account: "publish"}}, []string{"publish", "observe", "administer"}},
		"ReadPermissions":   {wire.Request{ReadPermissions: &wire.ReadPermissions{Topic: "t"}}, Everybody},
	}
}

// queueRequests has the rows for the messages of shared subscriptions.
func queueRequests() map[string]RequestRow {
	return map[string]RequestRow{
		"WakeKeys":               {wire.Request{WakeKeys: &wire.WakeKeys{Topic: 1, Subscription: "billing"}}, consumers},
		"WakeKeys other":         {wire.Request{WakeKeys: &wire.WakeKeys{Topic: 1, Subscription: "other"}}, managers},
		"ListParked":             {wire.Request{ListParked: &wire.ListParked{Topic: 1, Subscription: "billing"}}, consumers},
		"ListParked other":       {wire.Request{ListParked: &wire.ListParked{Topic: 1, Subscription: "other"}}, managers},
		"ListParked own":         {wire.Request{ListParked: &wire.ListParked{Topic: 1, Subscription: "prefix.s"}}, managers},
		"ExportQueue":            {wire.Request{ExportQueue: &wire.ExportQueue{Topic: 1, Subscription: "billing"}}, consumers},
		"ExportQueue other":      {wire.Request{ExportQueue: &wire.ExportQueue{Topic: 1, Subscription: "other"}}, managers},
		"ImportLog":              {wire.Request{ImportLog: &wire.ImportLog{Topic: 1}}, onlyRoot},
		"ImportQueue":            {importRequest(queuesnapshot.Receipt), managers},
		"ImportQueue forward":    {importRequest(queuesnapshot.Forward), onlyRoot},
		"ManageMessages":         {messagesRequest("billing", wire.ActionCancel), keyUsers},
		"ManageMessages all":     {messagesRequest("", wire.ActionCancel), publishers},
		"ManageMessages other":   {messagesRequest("other", wire.ActionReschedule), publishers},
		"ManageMessages changes": {messagesRequest("other", wire.ActionListChanges), []string{"manage", "observe", "administer"}},
		"ManageMessages trace":   {messagesRequest("billing", wire.ActionTrace), seeing},
		"ManageMessages look up": {messagesRequest("billing", wire.ActionLookUp), seeing},
	}
}

// commitRequest has a valid part on topic "t", and then one that is invalid, so that no coordinator is needed.
func commitRequest(part wire.TransactionPart) wire.Request {
	part.Topic = 1
	return wire.Request{CommitTransaction: &wire.CommitTransaction{Session: 1, Sequence: 1, Parts: []wire.TransactionPart{part, part}}}
}

func importRequest(outputs uint8) wire.Request {
	s := queuesnapshot.New(0)
	s.Jobs[0] = queuesnapshot.Job{Outputs: outputs} // without an outcome it is invalid, so the request changes nothing
	return wire.Request{ImportQueue: &wire.ImportQueue{Topic: 1, Subscription: "billing", Snapshot: s.Encode()}}
}

func messagesRequest(subscription string, action wire.MessageAction) wire.Request {
	return wire.Request{ManageMessages: &wire.ManageMessages{Topic: 1, Subscription: subscription, Action: action, Offsets: []protocol.Offset{0}}}
}

func policyRequest(subscription string, set *wire.Policy) wire.Request {
	return wire.Request{SubscriptionPolicy: &wire.SubscriptionPolicy{Topic: 1, Subscription: subscription, Set: set}}
}

// StreamRow is the message that opens a stream, and the identities that may send it.
type StreamRow struct {
	Kind  protocol.Kind
	Frame Message
	By    []string
}

// Err returns the code with which the stream fails for a client that may open it, or 0. Topic "t" is not compacted,
// because such a topic cannot have workers.
func (r StreamRow) Err() protocol.Code {
	if r.Kind == protocol.KindKeyOpen {
		return protocol.CodeInvalidRequest
	}
	return 0
}

// Streams has a row for each kind of stream to a partition that the given broker leads.
func Streams(tp protocol.TopicPartition, broker protocol.BrokerID) map[string]StreamRow {
	produce := func(id protocol.ProducerID) Message {
		return &wire.ProduceOpen{Topic: tp.Topic, Partition: tp.Partition, Producer: id}
	}
	consume := func(subscription, consumer string) Message {
		return &wire.ConsumeOpen{Topic: tp.Topic, Partition: tp.Partition, Subscription: subscription, Consumer: consumer}
	}
	join := func(subscription string) Message {
		return &wire.Join{Topic: tp.Topic, Subscription: subscription, Consumer: "c", Broker: broker}
	}
	work := func(subscription string, policy *wire.Policy) Message {
		return &wire.WorkOpen{Topic: tp.Topic, Subscription: subscription, Worker: "w", Broker: broker, Policy: policy}
	}
	return map[string]StreamRow{
		"produce":       {protocol.KindProduceOpen, produce(7), publishers},
		"consume":       {protocol.KindConsumeOpen, consume("billing", "c"), consumers},
		"consume other": {protocol.KindConsumeOpen, consume("other", "c"), managers},
		"read":          {protocol.KindConsumeOpen, consume("", ""), consumers},
		"join":          {protocol.KindJoin, join("billing"), consumers},
		"join own":      {protocol.KindJoin, join("prefix.s"), []string{"prefix", "manage", "administer"}},
		"join other":    {protocol.KindJoin, join("other"), managers},
		"work":          {protocol.KindWorkOpen, work("billing-jobs", nil), consumers},
		"work own":      {protocol.KindWorkOpen, work("prefix.jobs", nil), managers},
		"work other":    {protocol.KindWorkOpen, work("work", nil), managers},
		"keys":          {protocol.KindKeyOpen, &wire.KeyOpen{Topic: tp.Topic, Partition: tp.Partition}, keyUsers},
		"dead letters":  {protocol.KindWorkOpen, work("billing-letters", &wire.Policy{DeadLetterTo: "u"}), onlyRoot},
	}
}

// Message is a message of package wire.
type Message interface{ Append([]byte) []byte }

// Refused reports whether an error says that something is forbidden or invisible to the client.
func Refused(e *wire.Error) bool {
	return e != nil && (e.Code == protocol.CodeForbidden || e.Code == protocol.CodeTopicNotFound)
}

// AuditLog collects events. Each is written before the client has its answer.
type AuditLog struct {
	mu     sync.Mutex
	events []*audit.Event
}

func (a *AuditLog) Record(e *audit.Event) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.events = append(a.events, e)
}

func (a *AuditLog) Take() []*audit.Event {
	a.mu.Lock()
	defer a.mu.Unlock()
	events := a.events
	a.events = nil
	return events
}

// RequireRefusal requires one event if the client was refused, and no refusal if it was not.
func (a *AuditLog) RequireRefusal(t *testing.T, refused bool, who, what string) {
	t.Helper()
	events := a.Take()
	for _, e := range events {
		require.Equal(t, who, e.Identity, what)
		require.NotEmpty(t, e.Remote)
		require.Equal(t, refused, e.Result == protocol.CodeForbidden.String(), "%s, %s: %+v", who, what, e)
	}
	if refused {
		require.Len(t, events, 1, "%s, %s", who, what)
	}
}

// RequireOne requires one event, by its action, target and result.
func (a *AuditLog) RequireOne(t *testing.T, want string) {
	t.Helper()
	events := a.Take()
	require.Len(t, events, 1, want)
	require.Equal(t, want, strings.Join([]string{events[0].Action, events[0].Target, events[0].Result}, " | "))
}
