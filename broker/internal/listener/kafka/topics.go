package kafka

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// These bound how long a request may take to change the metadata. A client that sends a timeout of 0 means "do not
	// wait for leaders", and still expects the change.
	minAdminTimeout = 5 * time.Second
	maxAdminTimeout = time.Minute
	// alterTimeout is for requests that carry no timeout. It is below the 30 s that clients wait by default.
	alterTimeout = 20 * time.Second

	// defaultReplicas is the replication factor of a new topic that names none, if there are enough brokers.
	defaultReplicas = 3
)

var errRepeatedTopic = refusef(kerr.InvalidRequest, "the request names the topic more than once")

func withAdminTimeout(ctx context.Context, millis int32) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, min(max(time.Duration(millis)*time.Millisecond, minAdminTimeout), maxAdminTimeout))
}

// awaitNewLeaders waits for the first elections of new partitions. It leaves the client half of its timeout, because
// the partitions exist either way.
func (s *Server) awaitNewLeaders(ctx context.Context, timeoutMillis int32, topics []wire.TopicInfo) {
	s.cfg.AwaitLeaders(ctx, time.Duration(timeoutMillis)*time.Millisecond/2, partitionsOf(topics...)...)
}

// adminResult returns the code and message for a change of the metadata. While that has no leader, NOT_CONTROLLER makes
// admin clients try again.
func adminResult(err error) (int16, *string) {
	if code := errorCode(err); code != kerr.NotLeaderForPartition.Code {
		return code, errorMessage(err)
	}
	return kerr.NotController.Code, errorMessage(err)
}

// eachOnce calls f for the first item with each key, and tells it whether more items have that key.
func eachOnce[T any, K comparable](items []T, key func(*T) K, f func(item *T, repeated bool)) {
	count := make(map[K]int, len(items))
	for i := range items {
		count[key(&items[i])]++
	}
	for i := range items {
		if k := key(&items[i]); count[k] > 0 {
			f(&items[i], count[k] > 1)
			count[k] = 0
		}
	}
}

func (c *conn) createTopics(ctx context.Context, req *kmsg.CreateTopicsRequest) *kmsg.CreateTopicsResponse {
	resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
	ctx, cancel := withAdminTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	var created []wire.TopicInfo
	eachOnce(req.Topics, func(t *kmsg.CreateTopicsRequestTopic) string { return t.Topic }, func(t *kmsg.CreateTopicsRequestTopic, repeated bool) {
		out := kmsg.NewCreateTopicsResponseTopic()
		out.Topic = t.Topic
		var info *wire.TopicInfo
		err := errRepeatedTopic
		if !repeated {
			info, err = c.createTopic(ctx, t, req.ValidateOnly)
			err = c.existenceFirst(ctx, t.Topic, err)
		}
		if out.ErrorCode, out.ErrorMessage = adminResult(err); err == nil {
			out.NumPartitions, out.ReplicationFactor = int32(len(info.Partitions)), int16(info.Replicas)
			for _, e := range c.server.describeTopic(info.Config) {
				out.Configs = append(out.Configs, kmsg.CreateTopicsResponseTopicConfig{Name: e.name, Value: &e.value, Source: int8(e.source)})
			}
			if !c.principal.MayOnTopic(kafkaaccess.DescribeConfigs, t.Topic) {
				out.NumPartitions, out.ReplicationFactor, out.Configs, out.ConfigErrorCode = -1, -1, nil, kerr.TopicAuthorizationFailed.Code
			}
			if !req.ValidateOnly {
				out.TopicID, created = c.server.topicUUID(info.ID), append(created, *info)
			}
		}
		resp.Topics = append(resp.Topics, out)
	})
	c.server.awaitNewLeaders(ctx, req.TimeoutMillis, created)
	return resp
}

// existenceFirst replaces the refusal of a topic's definition if the topic exists, as Kafka does. Applications create their
// topics at every start, and rely on TOPIC_ALREADY_EXISTS even if their definition does not suit the cluster.
func (c *conn) existenceFirst(ctx context.Context, name string, err error) error {
	switch errorCode(err) {
	case kerr.InvalidConfig.Code, kerr.InvalidPartitions.Code, kerr.InvalidReplicationFactor.Code, kerr.InvalidReplicaAssignment.Code:
		if _, unknown := c.topicNamed(ctx, name); unknown == nil {
			return refusef(kerr.TopicAlreadyExists, "topic %q already exists", name)
		}
	}
	return err
}

// createTopic returns the new topic. If it only validates, the topic has no ID and its partitions are empty.
func (c *conn) createTopic(ctx context.Context, t *kmsg.CreateTopicsRequestTopic, validateOnly bool) (*wire.TopicInfo, error) {
	r := wire.CreateTopic{Name: t.Topic, Partitions: uint32(t.NumPartitions), Replicas: uint32(t.ReplicationFactor)}
	if t.NumPartitions == -1 {
		r.Partitions = uint32(c.server.cfg.DefaultPartitions)
	}
	if t.ReplicationFactor == -1 {
		r.Replicas = c.server.defaultReplicas()
	}
	var err error
	if len(t.ReplicaAssignment) > 0 {
		if r.Assignment, err = c.server.topicAssignment(t); err != nil {
			return nil, err
		}
		r.Partitions, r.Replicas = uint32(len(r.Assignment.Partitions)), uint32(len(r.Assignment.Partitions[0]))
	}
	if r.Config, err = newTopicConfig(t.Configs); err != nil {
		return nil, err
	}
	r.Config.DefaultReplicas = t.ReplicationFactor == -1 && r.Assignment == nil
	switch {
	case r.Partitions < 1 || r.Partitions > protocol.MaxPartitions:
		return nil, refusef(kerr.InvalidPartitions, "a topic has 1 to %d partitions, not %d", protocol.MaxPartitions, t.NumPartitions)
	case r.Replicas < 1 || r.Replicas > protocol.MaxReplicas:
		return nil, refusef(kerr.InvalidReplicationFactor, "a partition has 1 to %d replicas, not %d", protocol.MaxReplicas, t.ReplicationFactor)
	}
	req := &wire.Request{CreateTopic: &r}
	if validateOnly {
		config, err := c.principal.ValidateTopic(ctx, req)
		if err != nil {
			return nil, err
		}
		return &wire.TopicInfo{Name: r.Name, Config: config, Replicas: r.Replicas, Partitions: make([]wire.PartitionInfo, r.Partitions)}, nil
	}
	resp, err := c.principal.Do(ctx, req)
	if err != nil {
		return nil, err
	}
	return resp.CreateTopic, nil
}

// defaultReplicas counts drained and dead brokers too. A cluster that cannot store wire.TopicConfig.DefaultReplicas thus
// refuses a topic during maintenance, instead of leaving it with fewer replicas.
func (s *Server) defaultReplicas() uint32 {
	n := uint32(0)
	for _, b := range s.cfg.Brokers() {
		if b.State != protocol.BrokerLeaving {
			n++
		}
	}
	return max(1, min(n, defaultReplicas))
}

func (c *conn) deleteTopics(ctx context.Context, req *kmsg.DeleteTopicsRequest) *kmsg.DeleteTopicsResponse {
	resp := req.ResponseKind().(*kmsg.DeleteTopicsResponse)
	ctx, cancel := withAdminTimeout(backend.WithDeletionBatch(ctx), req.TimeoutMillis)
	defer cancel()
	var topics []topicLookup
	for i := range req.TopicNames {
		topics = append(topics, topicLookup{name: &req.TopicNames[i]})
	}
	for _, t := range req.Topics {
		topics = append(topics, topicLookup{name: t.Topic, uuid: t.TopicID})
	}
	c.deleted = map[string]bool{}
	c.server.cfg.CatchUp(ctx) // a name may belong to another topic by now
	c.lookUpTopics(ctx, topics)
	key := func(t *topicLookup) any {
		if t.name != nil {
			return *t.name
		}
		return t.uuid
	}
	eachOnce(topics, key, func(t *topicLookup, repeated bool) {
		out, err := kmsg.DeleteTopicsResponseTopic{Topic: t.name, TopicID: t.uuid}, t.err
		switch {
		case repeated:
			err = errRepeatedTopic
		case t.name != nil && t.uuid != [16]byte{}:
			err = refusef(kerr.InvalidRequest, "give either the name or the ID of a topic")
		case err == nil:
			out.Topic, out.TopicID = &t.info.Name, c.server.topicUUID(t.info.ID)
			_, err = c.principal.Do(ctx, &wire.Request{DeleteTopic: &wire.DeleteTopic{Name: t.info.Name, ID: t.info.ID}})
			c.deleted[t.info.Name] = err == nil
			if errors.Is(err, &protocol.Error{Code: protocol.CodeInUse}) { // The archive is behind.
				err = refusef(kerr.PolicyViolation, "%v", err)
			}
		case t.name != nil && errors.Is(err, kerr.TopicAuthorizationFailed): // the backend refuses it too, and audits that
			_, err = c.principal.Do(ctx, &wire.Request{DeleteTopic: &wire.DeleteTopic{Name: *t.name}})
		}
		out.ErrorCode, out.ErrorMessage = adminResult(err)
		resp.Topics = append(resp.Topics, out)
	})
	return resp
}

func (c *conn) createPartitions(ctx context.Context, req *kmsg.CreatePartitionsRequest) *kmsg.CreatePartitionsResponse {
	resp := req.ResponseKind().(*kmsg.CreatePartitionsResponse)
	ctx, cancel := withAdminTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	c.server.cfg.CatchUp(ctx)
	var grown []wire.TopicInfo
	eachOnce(req.Topics, func(t *kmsg.CreatePartitionsRequestTopic) string { return t.Topic }, func(t *kmsg.CreatePartitionsRequestTopic, repeated bool) {
		var after *wire.TopicInfo
		before, err := c.topicToAlter(ctx, t.Topic)
		switch {
		case repeated:
			err = errRepeatedTopic
		case err != nil:
		case int(t.Count) <= len(before.Partitions) || t.Count > protocol.MaxPartitions:
			err = refusef(kerr.InvalidPartitions, "topic %q has %d partitions: the new number must be higher, and at most %d",
				t.Topic, len(before.Partitions), protocol.MaxPartitions)
		default:
			r := &wire.AlterTopic{Name: t.Topic, Partitions: new(uint32(t.Count))}
			if r.Assignment, err = c.server.growthAssignment(t, before); err == nil {
				after, err = c.alterTopic(ctx, r, req.ValidateOnly)
			}
			if errorCode(err) == kerr.InvalidConfig.Code { // the topic is a bucket, or has grown further meanwhile
				err = refusef(kerr.InvalidPartitions, "%s", *errorMessage(err))
			}
		}
		if after != nil {
			grown = append(grown, *after)
		}
		out := kmsg.CreatePartitionsResponseTopic{Topic: t.Topic}
		out.ErrorCode, out.ErrorMessage = adminResult(err)
		resp.Topics = append(resp.Topics, out)
	})
	c.server.awaitNewLeaders(ctx, req.TimeoutMillis, grown)
	return resp
}

// topicToAlter is topicNamed for a change. If the client may not see the topic, the backend audits the attempt.
func (c *conn) topicToAlter(ctx context.Context, name string) (*wire.TopicInfo, error) {
	topic, err := c.topicNamed(ctx, name)
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		_, refused := c.alterTopic(ctx, &wire.AlterTopic{Name: name}, true)
		return nil, cmp.Or(refused, err)
	}
	return topic, err
}

// alterTopic returns the changed topic, or nil if it only validates.
func (c *conn) alterTopic(ctx context.Context, r *wire.AlterTopic, validateOnly bool) (*wire.TopicInfo, error) {
	req := &wire.Request{AlterTopic: r}
	if validateOnly {
		_, err := c.principal.ValidateTopic(ctx, req)
		return nil, err
	}
	resp, err := c.principal.Do(ctx, req)
	if err != nil {
		return nil, err
	}
	return resp.AlterTopic, nil
}
