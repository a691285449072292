package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// brokerTimeout bounds how long one broker is waited for when all are asked, so that a dead one does not
// take the whole of the caller's time.
const brokerTimeout = 2 * time.Second

// deadBrokerTimeout is the same for a broker that the others believe dead. If it answers this client all the same, that is time enough.
const deadBrokerTimeout = 500 * time.Millisecond

// leaderRetryDelay is the pause before leaders are asked again.
const leaderRetryDelay = 100 * time.Millisecond

// CreateTopic creates a topic and returns it. If the call was repeated because an answer got lost, it
// still succeeds once.
func (a *Admin) CreateTopic(ctx context.Context, name string, spec TopicSpec) (*Topic, error) {
	if !protocol.ValidName(name) {
		return nil, fmt.Errorf("trunkline: create topic: %w", invalidName("topic", name))
	}
	partitions, replicas := cmp.Or(spec.Partitions, 1), cmp.Or(spec.Replicas, DefaultReplicas(a.c.Brokers()))
	if partitions < 0 || partitions > protocol.MaxPartitions || replicas < 0 || replicas > protocol.MaxReplicas {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, protocol.Errorf(
			protocol.CodeInvalidConfig, "%d partitions and %d replicas, allowed are up to %d and %d",
			partitions, replicas, protocol.MaxPartitions, protocol.MaxReplicas))
	}
	if spec.Retention < 0 {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, protocol.Errorf(
			protocol.CodeInvalidConfig, "retention %v is negative", spec.Retention))
	}
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{CreateTopic: &wire.CreateTopic{
		Name: name, Partitions: uint32(partitions), Replicas: uint32(replicas),
		Config: wire.TopicConfig{
			RetentionMillis: uint64(spec.Retention.Milliseconds()),
			RetentionBytes:  spec.RetentionBytes, SegmentBytes: spec.SegmentBytes,
		},
		RequestID: rand.Uint64(),
	}})
	if err == nil && resp.CreateTopic == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, a.c.closedOr(err))
	}
	t := a.topic(resp.CreateTopic)
	return &t, nil
}

var errEmptyResponse = errors.New("the broker's response lacks the answer")

func invalidName(what, name string) error {
	return protocol.Errorf(protocol.CodeInvalidName, "%s name %q: 1 to %d letters, digits, '.', '_' or '-'",
		what, name, protocol.MaxNameBytes)
}

// DeleteTopic deletes a topic and its data. Producers and subscriptions of it fail with
// ErrTopicNotFound, also if the name is used again.
func (a *Admin) DeleteTopic(ctx context.Context, name string) error {
	t, err := a.c.cluster.Topic(ctx, name)
	if err != nil {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(name)
	_, unknown, err := a.c.cluster.Do(ctx, &wire.Request{
		DeleteTopic: &wire.DeleteTopic{Name: name, ID: t.ID},
	})
	if err != nil && (!unknown || !errors.Is(err, ErrTopicNotFound)) {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	return nil
}

// AlterTopic changes a topic and returns it. Adding partitions moves keys to other partitions: the order
// of a key's records holds within each partition only.
func (a *Admin) AlterTopic(ctx context.Context, name string, change TopicChange) (*Topic, error) {
	req := &wire.AlterTopic{
		Name: name, RetentionBytes: change.RetentionBytes, SegmentBytes: change.SegmentBytes,
	}
	if n := change.Partitions; n != nil {
		if *n < 1 || *n > protocol.MaxPartitions {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "%d partitions, allowed are 1 to %d", *n, protocol.MaxPartitions))
		}
		req.Partitions = new(uint32(*n))
	}
	if n := change.Replicas; n != nil {
		if *n < 1 || *n > protocol.MaxReplicas {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "%d replicas, allowed are 1 to %d", *n, protocol.MaxReplicas))
		}
		req.Replicas = new(uint32(*n))
	}
	if r := change.Retention; r != nil {
		if *r < 0 {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "retention %v is negative", *r))
		}
		req.RetentionMillis = new(uint64(r.Milliseconds()))
	}
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{AlterTopic: req})
	if err == nil && resp.AlterTopic == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, a.c.closedOr(err))
	}
	t := a.topic(resp.AlterTopic)
	return &t, nil
}

// ListTopics lists the topics by name.
func (a *Admin) ListTopics(ctx context.Context) ([]Topic, error) {
	topics, err := a.c.cluster.Topics(ctx)
	if err != nil {
		return nil, fmt.Errorf("trunkline: list topics: %w", a.c.closedOr(err))
	}
	list := make([]Topic, 0, len(topics))
	for i := range topics {
		list = append(list, a.topic(&topics[i]))
	}
	slices.SortFunc(list, func(x, y Topic) int { return cmp.Compare(x.Name, y.Name) })
	return list, nil
}

// topic converts metadata, with the newest leaders.
func (a *Admin) topic(t *wire.TopicInfo) Topic {
	out := Topic{ID: t.ID, Name: t.Name, Config: TopicConfig{
		Retention:      time.Duration(t.Config.RetentionMillis) * time.Millisecond,
		RetentionBytes: t.Config.RetentionBytes, SegmentBytes: t.Config.SegmentBytes,
	}, Replicas: int(t.Replicas)}
	for _, p := range t.Partitions {
		tp := protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}
		l := a.c.cluster.Newer(tp, cluster.Leader{Broker: p.Leader, Epoch: p.Epoch})
		out.Partitions = append(out.Partitions, TopicPartition{
			Partition: p.Partition, Leader: l.Broker, Epoch: l.Epoch, Replicas: slices.Clone(p.Replicas),
		})
	}
	return out
}

// brokerResponse is what one broker said.
type brokerResponse struct {
	resp *wire.Response
	err  error
}

// broadcast sends a request to several brokers at once and waits for each at most askTimeout.
func (a *Admin) broadcast(
	ctx context.Context, brokers []protocol.BrokerID, req *wire.Request,
) map[protocol.BrokerID]brokerResponse {
	requests := make(map[protocol.BrokerID]*wire.Request, len(brokers))
	for _, b := range brokers {
		requests[b] = req
	}
	return a.requestEach(ctx, requests)
}

// requestEach is ask with a request for each broker.
func (a *Admin) requestEach(ctx context.Context, requests map[protocol.BrokerID]*wire.Request) map[protocol.BrokerID]brokerResponse {
	return a.requestEachWithin(ctx, brokerTimeout, requests)
}

// requestEachWithin is askEach with another limit than askTimeout.
func (a *Admin) requestEachWithin(ctx context.Context, limit time.Duration, requests map[protocol.BrokerID]*wire.Request) map[protocol.BrokerID]brokerResponse {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answers := make(map[protocol.BrokerID]brokerResponse, len(requests))
	var mu sync.Mutex
	var wg sync.WaitGroup
	for b, req := range requests {
		wg.Go(func() {
			ctx, cancel := a.cancelIfDead(ctx, b)
			defer cancel()
			resp, err := a.c.cluster.DoOn(ctx, b, req)
			mu.Lock()
			answers[b] = brokerResponse{resp, err}
			mu.Unlock()
		})
	}
	wg.Wait()
	return answers
}

// errBelievedDead is why a broker is not waited for.
var errBelievedDead = fmt.Errorf("no answer, and the other brokers believe it dead: %w", context.DeadlineExceeded)

// cancelIfDead returns a context that ends early for a broker that is dead, or dies meanwhile.
func (a *Admin) cancelIfDead(ctx context.Context, id protocol.BrokerID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for ctx.Err() == nil {
			image, changed := a.c.cluster.Image()
			var enough <-chan time.Time
			if slices.ContainsFunc(image.Brokers, func(b wire.BrokerInfo) bool { return b.ID == id && !b.Alive }) {
				enough = time.After(deadBrokerTimeout)
			}
			select {
			case <-ctx.Done():
			case <-changed:
			case <-enough:
				cancel(errBelievedDead)
			}
		}
	}()
	return ctx, func() { cancel(context.Canceled) }
}

// brokers lists the brokers of the newest image.
func (a *Admin) brokers() []protocol.BrokerID {
	image, _ := a.c.cluster.Image()
	ids := make([]protocol.BrokerID, 0, len(image.Brokers))
	for _, b := range image.Brokers {
		ids = append(ids, b.ID)
	}
	slices.Sort(ids)
	return ids
}

// isTransient reports whether leaders can be asked again after an error: one that is new, or back, may answer. Those that cannot be reached count too.
func isTransient(err error) bool {
	var pe *protocol.Error
	return !errors.Is(err, cluster.ErrClosed) && (!errors.As(err, &pe) || pe.Code.Retryable())
}

// DescribeTopic asks every broker for its replicas of a topic. Brokers that do not answer within two
// seconds are listed with the error.
func (a *Admin) DescribeTopic(ctx context.Context, name string) (*TopicDescription, error) {
	info, err := a.c.topicIn(ctx, a.view, name)
	if err != nil {
		return nil, fmt.Errorf("trunkline: describe topic %q: %w", name, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(name)
	asked := a.brokers()
	if a.view != 0 {
		asked = []protocol.BrokerID{a.view}
	}
	answers := a.broadcast(ctx, asked, &wire.Request{
		PartitionState: &wire.PartitionStateRequest{Topic: info.ID},
	})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: describe topic %q: %w", name, contextErr(ctx))
	}
	for _, ans := range answers {
		if ans.err != nil || ans.resp.PartitionState == nil {
			continue
		}
		a.observe(info.ID, ans.resp.PartitionState)
	}
	t := a.topic(info)
	out := &TopicDescription{ID: t.ID, Name: t.Name, Config: t.Config, Replicas: t.Replicas}
	for _, p := range t.Partitions {
		out.Partitions = append(out.Partitions, describe(p, answers))
	}
	return out, nil
}

// observe takes over the leaders that brokers claim to be themselves.
func (a *Admin) observe(topic protocol.TopicID, states *wire.PartitionStates) {
	for _, s := range states.Partitions {
		if s.Leading {
			a.c.cluster.Leaders(nil, []wire.Leader{{
				Topic: topic, Partition: s.Partition, Leader: states.Broker, Epoch: s.Epoch,
			}})
		}
	}
}

// describe puts one partition together from the answers of its replicas.
func describe(p TopicPartition, answers map[protocol.BrokerID]brokerResponse) PartitionDescription {
	if !leaderConfirmed(p, answers) {
		p.Leader = 0
	}
	d := PartitionDescription{TopicPartition: p}
	_, silent := stateOf(p.Partition, answers[p.Leader])
	for _, b := range p.Replicas {
		r := ReplicaState{Broker: b}
		s, err := stateOf(p.Partition, answers[b])
		if err != nil {
			r.Err = err
		} else {
			r.Leading, r.Start, r.Next, r.Bytes, r.Applied, r.Epoch = s.Leading, s.Start, s.Next, s.Bytes, s.Applied, s.Epoch
		}
		// The leader's offsets count; without an answer from it, those of the replica that is ahead.
		if err == nil && (b == p.Leader || (silent != nil && r.Next >= d.Next)) {
			d.Start, d.Next, d.Bytes = r.Start, r.Next, r.Bytes
		}
		d.States = append(d.States, r)
	}
	return d
}

// leaderConfirmed reports whether a replica names the partition's leader as its own: what this client heard last may be over.
func leaderConfirmed(p TopicPartition, answers map[protocol.BrokerID]brokerResponse) bool {
	return slices.ContainsFunc(p.Replicas, func(b protocol.BrokerID) bool {
		s, err := stateOf(p.Partition, answers[b])
		return err == nil && s.Leader == p.Leader
	})
}

// stateOf finds a partition in a broker's answer.
func stateOf(p protocol.Partition, ans brokerResponse) (*wire.PartitionState, error) {
	if ans.err != nil {
		return nil, ans.err
	}
	if ans.resp == nil || ans.resp.PartitionState == nil {
		return nil, errEmptyResponse
	}
	for i := range ans.resp.PartitionState.Partitions {
		if s := &ans.resp.PartitionState.Partitions[i]; s.Partition == p {
			return s, nil
		}
	}
	return nil, fmt.Errorf("%w: partition %d", ErrReplicaNotReady, p)
}

// ClusterStatus asks every broker. Brokers that do not answer within two seconds are listed with the
// error. With ErrForbidden the brokers are listed without their answers.
func (a *Admin) ClusterStatus(ctx context.Context) ([]BrokerStatus, error) {
	answers := a.broadcast(ctx, a.brokers(), &wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: cluster status: %w", contextErr(ctx))
	}
	var out []BrokerStatus
	for _, b := range a.c.Brokers() {
		s := BrokerStatus{Broker: b}
		ans, asked := answers[b.ID]
		switch {
		case !asked:
			continue
		case ans.err != nil:
			s.Err = ans.err
		case ans.resp.ClusterStatus == nil:
			s.Err = errEmptyResponse
		default:
			s.fill(ans.resp.ClusterStatus)
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(x, y BrokerStatus) int { return cmp.Compare(x.ID, y.ID) })
	for i := range out {
		if errors.Is(out[i].Err, ErrForbidden) {
			return out, fmt.Errorf("trunkline: cluster status: %w", out[i].Err)
		}
	}
	return out, nil
}

// fill takes over a broker's answer.
func (s *BrokerStatus) fill(w *wire.ClusterStatus) {
	s.Cluster, s.Version = w.Cluster, w.Version
	s.Uptime = time.Duration(w.UptimeMillis) * time.Millisecond
	s.MetadataVersion, s.MetadataLeader = w.MetadataVersion, w.MetadataLeader
	s.Replicas, s.Leading, s.Draining = int(w.Replicas), int(w.Leading), w.Draining
	s.NotReady, s.Missing = w.NotReady, int(w.Missing)
	s.DiskFree, s.DiskTotal, s.DiskReserve = w.DiskFree, w.DiskTotal, w.DiskReserve
	s.RepairAfter, s.MetadataVoters = time.Duration(w.RepairAfterMillis)*time.Millisecond, w.MetadataVoters
	s.Behind, s.BehindTotal, s.LastStraw = unhealthyOf(w.Behind), int(w.BehindTotal), int(w.LastStraw)
	s.Leaderless, s.LeaderlessTotal = unhealthyOf(w.Leaderless), int(w.LeaderlessTotal)
	s.Damaged, s.DamagedTotal = w.Damaged, int(w.DamagedTotal)
	s.Level, s.Levels = max(w.Level, protocol.FirstLevel), protocol.Levels{Lowest: w.Lowest, Highest: w.Highest}.Stated()
	s.ClockAhead = time.Duration(int64(w.ClockAheadMillis)-int64(w.ClockBehindMillis)) * time.Millisecond
	s.ClocksApart = time.Duration(w.ClocksApartMillis) * time.Millisecond
	s.Clients, s.MaxClients = int(w.Clients), int(w.MaxClients)
	s.Mistrusted, s.WrongTokens = int(w.Mistrusted), int(w.WrongTokens)
	if w.CertificateEnds != 0 {
		s.CertificateEnds = time.Unix(int64(min(w.CertificateEnds, math.MaxInt64)), 0)
	}
	s.HeldTotal, s.Open, s.NotStrict = int(w.HeldTotal), w.Open, w.NotStrict
	s.Authorless, s.AuthorlessTotal = w.Authorless, int(w.AuthorlessTotal)
	s.ProviderError, s.ProviderKeys = w.ProviderError, int(w.ProviderKeys)
	s.Held = stalledOf(w.Held)
	for _, l := range w.Problems {
		s.Problems = append(s.Problems, ProblemList{Kind: protocol.Problem(l.Kind), Cases: stalledOf(l.Cases), Total: int(l.Total)})
	}
	s.fillReplicas(w)
	s.Unnamed, s.Traffic = w.Unnamed, trafficOf(w.Traffic)
	for _, e := range w.Expiring {
		s.Expiring = append(s.Expiring, ExpiringCertificate{Role: e.Role, Name: e.Name, Ends: time.Unix(int64(min(e.Ends, math.MaxInt64)), 0)})
	}
	for _, p := range w.Peers {
		s.Peers = append(s.Peers, PeerStatus{
			Broker: p.Broker, State: p.State, StalledDisk: p.StalledDisk, Starved: p.Starved, Starts: int(p.Starts),
			Since:  time.Duration(p.SinceMillis) * time.Millisecond,
			Silent: time.Duration(p.SilentMillis) * time.Millisecond,
		})
	}
}

func stalledOf(all []wire.HeldSubscription) (out []StalledSubscription) {
	for _, h := range all {
		out = append(out, StalledSubscription{
			Topic: h.Topic, Partition: h.Partition, Subscription: h.Subscription, Cursor: h.Cursor, Records: h.Records,
			For: time.Duration(h.HeldMillis) * time.Millisecond, Consumer: h.Consumer, Why: h.Why,
		})
	}
	return out
}
