package backend

import (
	"context"
	"reflect"
	"unicode"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// MaxErrorMessage bounds the text of an error in a response.
const MaxErrorMessage = 4 << 10

// Truncate shortens s to at most n bytes, and marks the cut with an ellipsis.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return s[:n-3] + "..."
}

// Do authorises, executes and audits an administrative or metadata request. Listeners of other protocols translate their
// requests into these.
func (p *Principal) Do(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	target, changes := p.auditTarget(req)
	resp, err := p.handle(ctx, req)
	result := err
	if err == nil {
		result = partialFailure(resp)
	}
	if changes || isRefusal(result) {
		p.audit(RequestKind(req), target, result)
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// requestKinds holds the name of each field of a request.
var requestKinds = func() (kinds []string) {
	for f := range reflect.TypeFor[wire.Request]().Fields() {
		var name []rune
		for i, r := range f.Name {
			if i > 0 && unicode.IsUpper(r) {
				name = append(name, '_')
			}
			name = append(name, unicode.ToLower(r))
		}
		kinds = append(kinds, string(name))
	}
	return kinds
}()

// RequestKind names the kind of a request for metrics and the audit: CreateTopic is create_topic.
func RequestKind(req *wire.Request) string {
	fields := reflect.ValueOf(req).Elem()
	for i, kind := range requestKinds {
		if !fields.Field(i).IsNil() {
			return kind
		}
	}
	return "unknown"
}

// handle authorises and executes a request.
func (p *Principal) handle(ctx context.Context, req *wire.Request) (_ *wire.Response, err error) {
	if err = p.revokedErr(); err == nil && changesCluster(req) {
		err = p.confirmRights(ctx)
	}
	if err != nil {
		return nil, err
	}
	if q := p.who.Load().Quota; (q.Partitions > 0 || q.StoredBytes > 0) && (req.CreateTopic != nil || req.AlterTopic != nil) {
		unlock, err := p.meter.LockTopics(ctx)
		if err != nil {
			return nil, err
		}
		defer unlock()
	}
	if err := p.authorizeRequest(req); err != nil {
		return nil, err
	}
	return p.execute(ctx, req)
}

// execute serves a request that is authorised.
func (p *Principal) execute(ctx context.Context, req *wire.Request) (_ *wire.Response, err error) {
	m, resp := p.b.cfg.Meta, &wire.Response{}
	switch {
	case req.InitProducer != nil:
		resp.InitProducer, err = pointerTo(p.initProducer(ctx, req.InitProducer.Name))
	case req.CreateTopic != nil:
		resp.CreateTopic, err = pointerTo(m.CreateTopic(ctx, *req.CreateTopic))
	case req.DeleteTopic != nil:
		var id protocol.TopicID
		id, err = m.DeleteTopic(ctx, *req.DeleteTopic)
		resp.DeleteTopic = &wire.DeleteTopicOK{ID: id}
	case req.AlterTopic != nil:
		resp.AlterTopic, err = pointerTo(m.AlterTopic(ctx, *req.AlterTopic))
	case req.SetBrokerState != nil:
		resp.SetBrokerState = &wire.SetBrokerStateOK{}
		err = m.SetBrokerState(ctx, *req.SetBrokerState)
	case req.RaiseLevel != nil && p.b.cfg.RaiseLevel != nil:
		resp.RaiseLevel = &wire.RaiseLevelOK{}
		resp.RaiseLevel.Level, err = p.b.cfg.RaiseLevel(ctx, req.RaiseLevel.Level)
	case req.DeleteProducer != nil:
		resp.DeleteProducer = &wire.DeleteProducerOK{}
		err = m.DeleteProducer(ctx, req.DeleteProducer.Name)
	case req.AlterSubscription != nil:
		resp.AlterSubscription, err = p.b.alterSubscription(ctx, req.AlterSubscription)
	case req.SubscriptionPolicy != nil:
		resp.SubscriptionPolicy, err = p.subscriptionPolicy(ctx, req.SubscriptionPolicy)
	case req.ImportGroupOffsets != nil:
		resp.ImportGroupOffsets, err = p.importGroupOffsets(ctx, req.ImportGroupOffsets)
	case req.ImportQueue != nil:
		resp.ImportQueue, err = p.importQueue(ctx, req.ImportQueue)
	case req.WakeKeys != nil:
		resp.WakeKeys, err = p.b.queues.Wake(ctx, req.WakeKeys)
	case req.ManageMessages != nil:
		resp.ManageMessages, err = p.manageMessages(ctx, req.ManageMessages)
	case req.ChangeAccess != nil:
		resp.ChangeAccess, err = p.changeAccess(ctx, req.ChangeAccess)
	case req.VerifyReplicas != nil && p.b.cfg.VerifyReplicas != nil:
		resp.VerifyReplicas, err = p.b.cfg.VerifyReplicas(ctx, req.VerifyReplicas.Topic)
	case req.KeepReplica != nil && p.b.cfg.KeepReplica != nil:
		r := req.KeepReplica
		resp.KeepReplica = &wire.KeepReplicaOK{}
		err = p.b.cfg.KeepReplica(ctx, protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}, r.Broker)
	case req.CloseClient != nil:
		resp.CloseClient, err = p.b.closeClient(req.CloseClient)
	case req.Metadata != nil:
		resp.Metadata = p.metadata(ctx, req.Metadata)
	case isSessionRequest(req):
		return p.b.serveSessions(ctx, req)
	case isSessionAdminRequest(req):
		return p.handleSessionAdmin(ctx, req)
	case isTransactionRequest(req):
		return p.handleTransaction(ctx, req)
	default:
		err = p.handleRead(req, resp)
	}
	return resp, err
}

// confirmRights rechecks the client against the cluster's current metadata. This broker may have been cut off while access
// control was turned on or a right was revoked, and a change that it passes on takes effect everywhere.
func (p *Principal) confirmRights(ctx context.Context) error {
	if p.b.cfg.Meta.Sync(ctx) != nil {
		return protocol.Errorf(protocol.CodeUnavailable, "the metadata cannot be changed now (are most brokers up?); nothing was changed")
	}
	p.recheck()
	return p.revokedErr()
}

// initProducer opens a named producer. A client with several identities continues the producer that one of them has already, so that gaining
// an identity does not change its producer ID.
func (p *Principal) initProducer(ctx context.Context, name string) (wire.InitProducerOK, error) {
	m, who := p.b.cfg.Meta, p.who.Load()
	owner := who.Owner()
	if members := who.Members(); owner != "" && len(members) > 1 {
		if err := m.Sync(ctx); err != nil { // the name may have been opened on another broker a moment ago
			return wire.InitProducerOK{}, err
		}
		for _, member := range members {
			if member.Rights.Publishes() && m.OwnsProducer(name, member.Account) {
				owner = member.Account
				break
			}
		}
	}
	return m.InitProducer(ctx, name, owner)
}

// handleRead serves a request that changes nothing.
func (p *Principal) handleRead(req *wire.Request, resp *wire.Response) (err error) {
	switch {
	case req.PartitionState != nil:
		resp.PartitionState, err = p.b.partitionStates(req.PartitionState.Topic)
	case req.ClusterStatus != nil:
		status := p.b.cfg.Status()
		resp.ClusterStatus = &status
	case req.ListQuarters != nil && p.b.cfg.Quarters != nil:
		resp.ListQuarters = &wire.Quarters{Quarters: p.b.cfg.Quarters()}
	case req.Subscriptions != nil:
		resp.Subscriptions, err = p.listSubscriptions(req.Subscriptions)
	case req.ListGroupOffsets != nil:
		resp.ListGroupOffsets, err = p.b.cfg.listGroupOffsets(req.ListGroupOffsets, p.TopicFilter())
	case req.MeasureLag != nil:
		resp.MeasureLag, err = p.b.measureLag(req.MeasureLag)
	case req.ExportQueue != nil:
		resp.ExportQueue, err = p.b.exportQueue(req.ExportQueue)
	case req.ListParked != nil:
		resp.ListParked, err = p.b.listParked(req.ListParked)
	case req.Responders != nil:
		var first Partition
		if first, err = p.b.cfg.Find(protocol.TopicPartition{Topic: req.Responders.Topic}); err == nil {
			resp.Responders, err = p.b.responders.Answer(req.Responders.Topic, first)
		}
	case req.ListProducers != nil:
		names := p.b.cfg.Meta.Producers(req.ListProducers.After)
		resp.ListProducers = &names
	case req.ListMoves != nil:
		resp.ListMoves = &wire.Moves{Moves: p.b.cfg.Meta.Moves()}
	case req.Access != nil:
		resp.Access = p.listIdentities(req.Access)
	case req.ExplainAccess != nil:
		resp.ExplainAccess, err = p.explainAccess(req.ExplainAccess)
	case req.ListClients != nil:
		resp.ListClients = p.b.listClients(req.ListClients)
	case req.ReadUsage != nil:
		resp.ReadUsage, err = p.readUsage(req.ReadUsage.Account)
	case req.ReadPermissions != nil:
		resp.ReadPermissions = p.permissions(req.ReadPermissions)
	case req.ListTopicStats != nil && p.b.cfg.TopicStats != nil:
		resp.ListTopicStats = p.b.cfg.TopicStats(req.ListTopicStats, p.TopicFilter())
	case req.ReadHistory != nil && p.b.cfg.History != nil:
		resp.ReadHistory = p.b.cfg.History(req.ReadHistory)
	case req.ClusterPlan != nil && p.b.cfg.Plan != nil:
		plan := p.b.cfg.Plan()
		resp.ClusterPlan = &plan
	default:
		err = protocol.Errorf(protocol.CodeUnsupported, "a request of a kind that this broker does not know")
	}
	return err
}

func pointerTo[T any](v T, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	return &v, nil
}

// eachReplica calls f for every partition of a topic that has a replica on this broker.
func (b *Backend) eachReplica(topic protocol.TopicID, f func(protocol.TopicPartition, Partition)) error {
	t, ok := b.cfg.Meta.Topic(topic)
	if !ok {
		return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", topic)
	}
	for i := range t.Partitions {
		tp := protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(i)}
		if part, ok := b.cfg.Partitions.Partition(tp); ok {
			f(tp, part)
		}
	}
	return nil
}

// partitionStates skips replicas that are starting, because a comparison of replicas would find them too short.
func (b *Backend) partitionStates(topic protocol.TopicID) (*wire.PartitionStates, error) {
	out := &wire.PartitionStates{Broker: b.cfg.Self}
	err := b.eachReplica(topic, func(tp protocol.TopicPartition, part Partition) {
		if part.Ready() != nil {
			return
		}
		s := part.State()
		s.Partition = tp.Partition
		out.Partitions = append(out.Partitions, s)
	})
	return out, err
}
