package native

import (
	"context"
	"reflect"
	"slices"
	"time"
	"unicode"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// request serves a request stream: one request, one response, if need be after others of its connection.
func (c *conn) request(st *stream, body []byte) error {
	var req wire.Request
	if err := req.Decode(body); err != nil {
		return err
	}
	ctx, cancel := c.openContext(st, c.srv.cfg.Limits.RequestTimeout)
	defer cancel()
	done, err := c.acquireRequest(ctx)
	if err != nil {
		return c.respond(st, failed(err))
	}
	defer done()
	return c.respond(st, c.answer(ctx, &req))
}

// acquireRequest waits for a place among the requests of the connection. It is held until the response is taken, which is in memory as long.
func (c *conn) acquireRequest(ctx context.Context) (done func(), err error) {
	select {
	case c.requests <- struct{}{}:
		return func() { <-c.requests }, nil
	case <-ctx.Done():
		return nil, protocol.Errorf(protocol.CodeOverloaded,
			"this connection stayed at its limit of %d requests in progress or with unread responses", cap(c.requests))
	}
}

// respond writes the response and the end of the stream.
func (c *conn) respond(st *stream, resp *wire.Response) error {
	if resp.Error != nil {
		c.srv.metrics.refused(resp.Error.Code)
	}
	b := wire.AppendFrame(nil, protocol.KindResponse, resp)
	if size := len(b) - frame.HeaderSize; size > protocol.MaxMetadataBytes {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the response has %d bytes, at most %d are allowed",
			size, protocol.MaxMetadataBytes)
	}
	if err := st.write(b); err != nil {
		return err
	}
	st.end(protocol.CodeClosing)
	return nil
}

// answer serves one request.
func (c *conn) answer(ctx context.Context, req *wire.Request) *wire.Response {
	began, kind := time.Now(), kindOf(req)
	target, changes := c.target(req)
	resp, err := c.handle(ctx, req)
	switch {
	case changes && err == nil:
		c.audit(kind, target, failure(resp))
	case changes || refusal(err):
		c.audit(kind, target, err)
	}
	c.srv.metrics.requests.WithLabelValues(kind).Observe(time.Since(began).Seconds())
	if err != nil {
		if c.ctx.Err() != nil {
			err = c.why()
		}
		return failed(err)
	}
	return resp
}

// requestKinds name the fields of a request for metrics and the audit: CreateTopic is create_topic.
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

func kindOf(req *wire.Request) string {
	fields := reflect.ValueOf(req).Elem()
	for i, kind := range requestKinds {
		if !fields.Field(i).IsNil() {
			return kind
		}
	}
	return "unknown"
}

func failed(err error) *wire.Response {
	e := wire.ErrorFrom(err)
	e.Message = clip(e.Message, maxErrorMessage)
	return &wire.Response{Error: &e}
}

// handle serves a request if the client may ask for it.
func (c *conn) handle(ctx context.Context, req *wire.Request) (_ *wire.Response, err error) {
	m, resp := c.srv.cfg.Meta, &wire.Response{}
	if changesCluster(req) {
		if err := c.confirm(ctx); err != nil {
			return nil, err
		}
	}
	if q := c.who.Load().Quota; (q.Partitions > 0 || q.StoredBytes > 0) && (req.CreateTopic != nil || req.AlterTopic != nil) {
		grown, err := c.meter.LockTopics(ctx)
		if err != nil {
			return nil, err
		}
		defer grown()
	}
	if err := c.allowed(req); err != nil {
		return nil, err
	}
	switch {
	case req.InitProducer != nil:
		resp.InitProducer, err = keep(c.initProducer(ctx, req.InitProducer.Name))
	case req.CreateTopic != nil:
		resp.CreateTopic, err = keep(m.CreateTopic(ctx, *req.CreateTopic))
	case req.DeleteTopic != nil:
		var id protocol.TopicID
		id, err = m.DeleteTopic(ctx, *req.DeleteTopic)
		resp.DeleteTopic = &wire.DeleteTopicOK{ID: id}
	case req.AlterTopic != nil:
		resp.AlterTopic, err = keep(m.AlterTopic(ctx, *req.AlterTopic))
	case req.SetBrokerState != nil:
		resp.SetBrokerState = &wire.SetBrokerStateOK{}
		err = m.SetBrokerState(ctx, *req.SetBrokerState)
	case req.RaiseLevel != nil && c.srv.cfg.RaiseLevel != nil:
		resp.RaiseLevel = &wire.RaiseLevelOK{}
		resp.RaiseLevel.Level, err = c.srv.cfg.RaiseLevel(ctx, req.RaiseLevel.Level)
	case req.DeleteProducer != nil:
		resp.DeleteProducer = &wire.DeleteProducerOK{}
		err = m.DeleteProducer(ctx, req.DeleteProducer.Name)
	case req.AlterSubscription != nil:
		resp.AlterSubscription, err = c.alterSubscription(ctx, req.AlterSubscription)
	case req.SubscriptionPolicy != nil:
		resp.SubscriptionPolicy, err = c.subscriptionPolicy(ctx, req.SubscriptionPolicy)
	case req.WakeKeys != nil:
		resp.WakeKeys, err = c.srv.queues.Wake(ctx, req.WakeKeys)
	case req.ChangeAccess != nil:
		resp.ChangeAccess, err = c.changeAccess(ctx, req.ChangeAccess)
	case req.VerifyReplicas != nil && c.srv.cfg.VerifyReplicas != nil:
		resp.VerifyReplicas, err = c.srv.cfg.VerifyReplicas(ctx, req.VerifyReplicas.Topic)
	case req.KeepReplica != nil && c.srv.cfg.KeepReplica != nil:
		r := req.KeepReplica
		resp.KeepReplica = &wire.KeepReplicaOK{}
		err = c.srv.cfg.KeepReplica(ctx, protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}, r.Broker)
	case req.Metadata != nil:
		resp.Metadata = c.metadata(ctx, req.Metadata)
	default:
		err = c.handleRead(req, resp)
	}
	return resp, err
}

// initProducer opens a named producer. A client with several identities continues the producer that one of them has already, so that gaining
// an identity does not change its producer ID.
func (c *conn) initProducer(ctx context.Context, name string) (wire.InitProducerOK, error) {
	m, who := c.srv.cfg.Meta, c.who.Load()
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

// missingWait bounds the wait for current metadata: without a leader of them a broker answers with what it has.
const missingWait = time.Second

// metadata says that a topic is missing only after a look at what the cluster knows: it may have been created on another broker a moment ago.
func (c *conn) metadata(ctx context.Context, q *wire.MetadataRequest) *wire.Metadata {
	q.Topics = slices.Compact(slices.Sorted(slices.Values(q.Topics)))
	m := newestMetadata(&c.srv.cfg, q, c.view())
	if len(m.Missing) == 0 {
		return m
	}
	ctx, cancel := context.WithTimeout(ctx, missingWait)
	defer cancel()
	_ = c.srv.cfg.Meta.Sync(ctx)
	return newestMetadata(&c.srv.cfg, q, c.view())
}

// handleRead serves a request that changes nothing.
func (c *conn) handleRead(req *wire.Request, resp *wire.Response) (err error) {
	switch {
	case req.PartitionState != nil:
		resp.PartitionState, err = c.partitionStates(req.PartitionState.Topic)
	case req.ClusterStatus != nil:
		status := c.srv.cfg.Status()
		resp.ClusterStatus = &status
	case req.ListQuarters != nil && c.srv.cfg.Quarters != nil:
		resp.ListQuarters = &wire.Quarters{Quarters: c.srv.cfg.Quarters()}
	case req.Subscriptions != nil:
		resp.Subscriptions, err = c.subscriptions(req.Subscriptions)
	case req.ListParked != nil:
		resp.ListParked, err = c.parked(req.ListParked)
	case req.ListProducers != nil:
		names := c.srv.cfg.Meta.Producers(req.ListProducers.After)
		resp.ListProducers = &names
	case req.ListMoves != nil:
		resp.ListMoves = &wire.Moves{Moves: c.srv.cfg.Meta.Moves()}
	case req.Access != nil:
		resp.Access = c.identities(req.Access)
	case req.ExplainAccess != nil:
		resp.ExplainAccess, err = c.explain(req.ExplainAccess)
	case req.ListClients != nil:
		resp.ListClients = c.clients(req.ListClients)
	case req.ClusterPlan != nil && c.srv.cfg.Plan != nil:
		plan := c.srv.cfg.Plan()
		resp.ClusterPlan = &plan
	default:
		err = protocol.Errorf(protocol.CodeUnsupported, "a request of a kind that this broker does not know")
	}
	return err
}

func keep[T any](v T, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	return &v, nil
}

// hosted calls f for every partition of a topic that has a replica here.
func (c *conn) hosted(topic protocol.TopicID, f func(protocol.TopicPartition, backend.Partition)) error {
	t, ok := c.srv.cfg.Meta.Topic(topic)
	if !ok {
		return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", topic)
	}
	for i := range t.Partitions {
		tp := protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(i)}
		if p, ok := c.srv.cfg.Partitions.Partition(tp); ok {
			f(tp, p)
		}
	}
	return nil
}

// partitionStates leaves out replicas that are starting: whoever compares replicas would take them for shorter ones.
func (c *conn) partitionStates(topic protocol.TopicID) (*wire.PartitionStates, error) {
	out := &wire.PartitionStates{Broker: c.srv.cfg.Self}
	err := c.hosted(topic, func(tp protocol.TopicPartition, p backend.Partition) {
		if p.Ready() != nil {
			return
		}
		s := p.State()
		s.Partition = tp.Partition
		out.Partitions = append(out.Partitions, s)
	})
	return out, err
}
