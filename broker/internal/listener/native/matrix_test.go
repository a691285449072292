package native

import (
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Who of everyRole may do something.
var (
	everybody  = slices.Collect(maps.Keys(everyRole()))
	onlyRoot   = []string{"administer"}
	watchers   = []string{"observe", "administer"}
	managers   = []string{"manage", "administer"}
	publishers = []string{"publish", "manage", "administer"}
	consumers  = []string{"consume", "manage", "administer"}
	seeing     = []string{"publish", "consume", "manage", "observe", "administer"}
)

// demand is one request, and who may have it answered.
type demand struct {
	request wire.Request
	by      []string
}

// demands names each kind of request by its field, with more words if there are several. t is the topic that the roles are on.
func demands() map[string]demand {
	return map[string]demand{
		"InitProducer":             {wire.Request{InitProducer: &wire.InitProducer{Name: "p"}}, []string{"publish", "manage", "administer", "stranger"}},
		"CreateTopic":              {wire.Request{CreateTopic: &wire.CreateTopic{Name: "t2", RequestID: 90}}, managers},
		"DeleteTopic":              {wire.Request{DeleteTopic: &wire.DeleteTopic{ID: 1}}, managers},
		"DeleteTopic by name":      {wire.Request{DeleteTopic: &wire.DeleteTopic{Name: "t"}}, managers},
		"DeleteTopic by own name":  {wire.Request{DeleteTopic: &wire.DeleteTopic{Name: "u", ID: 1}}, managers},
		"AlterTopic":               {wire.Request{AlterTopic: &wire.AlterTopic{Name: "t"}}, managers},
		"Metadata":                 {wire.Request{Metadata: &wire.MetadataRequest{}}, everybody},
		"PartitionState":           {wire.Request{PartitionState: &wire.PartitionStateRequest{Topic: 1}}, seeing},
		"ClusterStatus":            {wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}}, watchers},
		"Subscriptions":            {wire.Request{Subscriptions: &wire.SubscriptionsRequest{Topic: 1}}, seeing},
		"SetBrokerState":           {wire.Request{SetBrokerState: &wire.SetBrokerState{Broker: 2, State: protocol.BrokerDrained}}, onlyRoot},
		"ListMoves":                {wire.Request{ListMoves: &wire.ListMoves{}}, watchers},
		"ClusterPlan":              {wire.Request{ClusterPlan: &wire.ClusterPlanRequest{}}, watchers},
		"RaiseLevel":               {wire.Request{RaiseLevel: &wire.RaiseLevel{Level: 2}}, onlyRoot},
		"AlterSubscription":        {wire.Request{AlterSubscription: &wire.AlterSubscription{Topic: 1, Subscription: "billing"}}, consumers},
		"AlterSubscription other":  {wire.Request{AlterSubscription: &wire.AlterSubscription{Topic: 1, Subscription: "other"}}, managers},
		"SubscriptionPolicy":       {policyRequest("other", nil), seeing},
		"SubscriptionPolicy set":   {policyRequest("billing", &wire.Policy{}), consumers},
		"SubscriptionPolicy other": {policyRequest("other", &wire.Policy{}), managers},
		"SubscriptionPolicy dead":  {policyRequest("billing", &wire.Policy{DeadLetterTo: "elsewhere"}), onlyRoot},
		"ListProducers":            {wire.Request{ListProducers: &wire.ListProducers{}}, watchers},
		"DeleteProducer":           {wire.Request{DeleteProducer: &wire.DeleteProducer{Name: "p"}}, onlyRoot},
		"WakeKeys":                 {wire.Request{WakeKeys: &wire.WakeKeys{Topic: 1, Subscription: "billing"}}, consumers},
		"WakeKeys other":           {wire.Request{WakeKeys: &wire.WakeKeys{Topic: 1, Subscription: "other"}}, managers},
		"ListParked":               {wire.Request{ListParked: &wire.ListParked{Topic: 1, Subscription: "billing"}}, consumers},
		"ListParked other":         {wire.Request{ListParked: &wire.ListParked{Topic: 1, Subscription: "other"}}, managers},
		"Access":                   {wire.Request{Access: &wire.Access{}}, everybody},
		"ChangeAccess":             {wire.Request{ChangeAccess: &wire.ChangeAccess{Switch: new(true)}}, onlyRoot},
		"ChangeAccess create":      {wire.Request{ChangeAccess: &wire.ChangeAccess{Identity: "t.app", Create: true}}, managers},
		"ChangeAccess quota":       {wire.Request{ChangeAccess: &wire.ChangeAccess{Identity: "manage", Quota: &wire.QuotaChange{}}}, onlyRoot},
		"ExplainAccess":            {wire.Request{ExplainAccess: &wire.ExplainAccess{Role: protocol.RoleObserve}}, everybody},
		"ExplainAccess other":      {wire.Request{ExplainAccess: &wire.ExplainAccess{Identity: "somebody", Role: protocol.RoleObserve}}, watchers},
		"ListClients":              {wire.Request{ListClients: &wire.ListClients{}}, watchers},
		"ListQuarters":             {wire.Request{ListQuarters: &wire.ListQuarters{}}, watchers},
		"VerifyReplicas":           {wire.Request{VerifyReplicas: &wire.VerifyReplicas{}}, onlyRoot},
		"KeepReplica":              {wire.Request{KeepReplica: &wire.KeepReplica{Topic: 1, Broker: 2}}, onlyRoot},
	}
}

func policyRequest(subscription string, set *wire.Policy) wire.Request {
	return wire.Request{SubscriptionPolicy: &wire.SubscriptionPolicy{Topic: 1, Subscription: subscription, Set: set}}
}

// opener is the first frame of a stream, and who may send it.
type opener struct {
	kind  protocol.Kind
	frame message
	by    []string
}

// openers names each kind of stream to a partition, which a broker leads.
func openers(tp protocol.TopicPartition, broker protocol.BrokerID) map[string]opener {
	produce := func(id protocol.ProducerID) message {
		return &wire.ProduceOpen{Topic: tp.Topic, Partition: tp.Partition, Producer: id}
	}
	consume := func(subscription, consumer string) message {
		return &wire.ConsumeOpen{Topic: tp.Topic, Partition: tp.Partition, Subscription: subscription, Consumer: consumer}
	}
	join := func(subscription string) message {
		return &wire.Join{Topic: tp.Topic, Subscription: subscription, Consumer: "c", Broker: broker}
	}
	work := func(subscription string, policy *wire.Policy) message {
		return &wire.WorkOpen{Topic: tp.Topic, Subscription: subscription, Worker: "w", Broker: broker, Policy: policy}
	}
	return map[string]opener{
		"produce":       {protocol.KindProduceOpen, produce(7), publishers},
		"consume":       {protocol.KindConsumeOpen, consume("billing", "c"), consumers},
		"consume other": {protocol.KindConsumeOpen, consume("other", "c"), managers},
		"read":          {protocol.KindConsumeOpen, consume("", ""), consumers},
		"join":          {protocol.KindJoin, join("billing"), consumers},
		"join other":    {protocol.KindJoin, join("other"), managers},
		"work":          {protocol.KindWorkOpen, work("billing-jobs", nil), consumers},
		"work other":    {protocol.KindWorkOpen, work("work", nil), managers},
		"dead letters":  {protocol.KindWorkOpen, work("billing-letters", &wire.Policy{DeadLetterTo: "u"}), onlyRoot},
	}
}

// refused reports whether a client was told that something is not for it, or not there.
func refused(e *wire.Error) bool {
	return e != nil && (e.Code == protocol.CodeForbidden || e.Code == protocol.CodeTopicNotFound)
}

// open begins a stream and returns the error that it is answered with, nil if it is served.
func (w *world) open(c *transporttest.Client, kind protocol.Kind, body []byte) *wire.Error {
	w.t.Helper()
	l := w.lane(c)
	defer l.half()
	_, err := l.Write(frame.Append(nil, kind, body))
	require.NoError(w.t, err)
	answer, body, err := l.r.Next()
	require.NoError(w.t, err, "%s", kind)
	if answer != protocol.KindError {
		return nil
	}
	var e wire.Error
	require.NoError(w.t, e.Decode(body))
	return &e
}

// TestTheMatrixNamesEverything fails when there is a request, or a frame that begins a stream, of which it is not said who may send it.
func TestTheMatrixNamesEverything(t *testing.T) {
	all := demands()
	for f := range reflect.TypeFor[wire.Request]().Fields() {
		require.Contains(t, all, f.Name, "who may ask for it?")
	}
	for name, d := range all {
		field, _, _ := strings.Cut(name, " ")
		require.False(t, reflect.ValueOf(d.request).FieldByName(field).IsNil(), "%s asks for something else", name)
	}

	named := []protocol.Kind{protocol.KindRequest, protocol.KindForward}
	for _, o := range openers(tp0, 1) {
		named = append(named, o.kind)
	}
	w := newWorld(t, nil)
	c, _ := w.connect()
	for n := range math.MaxUint8 + 1 {
		if kind := protocol.Kind(n); !slices.Contains(named, kind) {
			e := w.open(c, kind, nil)
			require.NotNil(t, e, "who may begin a stream with %s?", kind)
			require.Equal(t, protocol.CodeUnexpectedFrame, e.Code, "who may begin a stream with %s? %s", kind, e.Message)
		}
	}
}

// TestWhoMayAskForWhat asks for everything as everybody.
func TestWhoMayAskForWhat(t *testing.T) {
	var audit auditLog
	w := newWorld(t, func(c *Config) { c.Audit = audit.note })
	w.govern(everyRole())
	for _, who := range everybody {
		c, _ := w.as(who)
		for name, d := range demands() {
			e := w.request(c, &d.request).Error
			require.Equal(t, !slices.Contains(d.by, who), refused(e), "%s asks for %s: %v", who, name, e)
			audit.requireRefusal(t, refused(e), who, name)
		}
	}
}

// outdatedPair returns two brokers of which the near one takes everybody for an administrator.
func outdatedPair(t *testing.T, audit *auditLog, named bool) *pair {
	p := newPair(t, func(c *Config) { c.Audit = audit.note })
	p.named.Store(named)
	outdated := everyRole()
	for who := range outdated {
		outdated[who] = everyRole()["administer"]
	}
	p.near.govern(outdated)
	p.far.govern(everyRole())
	return p
}

// TestWhoMayAskAnotherBrokerForWhat: that one decides, whatever the broker that forwards believes.
func TestWhoMayAskAnotherBrokerForWhat(t *testing.T) {
	for _, named := range []bool{true, false} {
		var audit auditLog
		p := outdatedPair(t, &audit, named)
		for _, who := range everybody {
			c := p.near.dial()
			p.near.lane(c).greet(who, protocol.FeatureRelay)
			for name, d := range demands() {
				l := p.near.lane(c)
				l.send(protocol.KindForward, &wire.Forward{Broker: 2, Request: d.request.Append(nil)})
				var resp wire.Response
				l.want(protocol.KindResponse, &resp)
				l.half()
				require.Equal(t, !slices.Contains(d.by, who), refused(resp.Error), "%s asks for %s: %v", who, name, resp.Error)
				audit.requireRefusal(t, refused(resp.Error), who, name)
			}
		}
	}
}

// openEverything opens each kind of stream as everybody.
func (w *world) openEverything(audit *auditLog, tp protocol.TopicPartition, broker protocol.BrokerID) {
	for _, who := range everybody {
		c := w.dial()
		w.lane(c).greet(who, protocol.FeatureRelay)
		for name, o := range openers(tp, broker) {
			e := w.open(c, o.kind, o.frame.Append(nil))
			require.Equal(w.t, !slices.Contains(o.by, who), refused(e), "%s opens %s: %v", who, name, e)
			require.Equal(w.t, slices.Contains(o.by, who), e == nil, "%s opens %s: %v", who, name, e)
			audit.requireRefusal(w.t, refused(e), who, name)
		}
	}
}

func TestWhoMayOpenWhat(t *testing.T) {
	var audit auditLog
	w := newWorld(t, func(c *Config) { c.Audit = audit.note })
	w.govern(everyRole())
	w.openEverything(&audit, tp0, 1)
}

// TestWhoMayOpenWhatOnAnotherBroker: the leader decides, whatever the broker that relays believes. That one has its own say, which is
// TestWhoMayOpenWhat.
func TestWhoMayOpenWhatOnAnotherBroker(t *testing.T) {
	for _, named := range []bool{true, false} { // the leader is told the identity, or finds it by the token
		var audit auditLog
		p := outdatedPair(t, &audit, named)
		p.near.openEverything(&audit, tp3, 2)
	}
}

// TestRevocationEndsRelayedStreams as soon as the leader knows of it.
func TestRevocationEndsRelayedStreams(t *testing.T) {
	p := newPair(t, nil)
	p.named.Store(true)
	p.near.govern(everyRole())
	p.far.govern(everyRole())
	c := p.near.dial()
	p.near.lane(c).greet("publish", protocol.FeatureRelay)
	l := p.near.produce(c, tp3, 7)
	p.far.govern(map[string][]wire.Rule{"publish": nil})
	l.wantError(protocol.CodeClosing)
}
