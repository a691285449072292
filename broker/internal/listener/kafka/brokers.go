package kafka

import (
	"cmp"
	"context"
	"math"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// brokers returns all brokers, with their addresses for the client's listener.
func (c *conn) brokers() []wire.BrokerInfo {
	return xslices.Map(c.server.cfg.Brokers(), c.port.Advertise)
}

// brokerNode returns a broker as Kafka clients see it. It reports false if the broker has no Kafka listener.
func brokerNode(b wire.BrokerInfo) (kmsg.MetadataResponseBroker, bool) {
	host, portText, err := net.SplitHostPort(b.Kafka)
	if err != nil {
		return kmsg.MetadataResponseBroker{}, false
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	node := kmsg.MetadataResponseBroker{NodeID: int32(b.ID), Host: host, Port: int32(port)}
	if b.Zone != "" {
		node.Rack = &b.Zone
	}
	return node, err == nil
}

// liveNodes returns the live brokers that have a Kafka listener, and the one that admin clients should use. Any broker
// serves their requests, but it helps if all brokers name the same one: a client then reads its own changes.
func liveNodes(brokers []wire.BrokerInfo) (nodes []kmsg.MetadataResponseBroker, controller int32) {
	for _, b := range brokers {
		if node, ok := brokerNode(b); ok && b.Alive {
			nodes = append(nodes, node)
		}
	}
	if len(nodes) == 0 {
		return nil, -1
	}
	return nodes, nodes[0].NodeID
}

// rdkafkaCoordinatorCache is how long librdkafka remembers a group's coordinator by default (metadata.max.age.ms).
const rdkafkaCoordinatorCache = 15 * time.Minute

// lostBrokers records since when requests have found brokers dead. The zero value is ready for use.
//
// A transactional producer of librdkafka looks for a group's new coordinator only after it has failed to connect to the
// old one. It stops connecting to a broker that Metadata omits, and then waits for ever (librdkafka#5511). Its requests
// about topics therefore list a dead broker for as long as it may be cached. Its admin client asks without topics.
type lostBrokers struct {
	mu    sync.Mutex
	since map[protocol.BrokerID]time.Time // guarded by mu
}

// recent returns the brokers that have been dead for less than rdkafkaCoordinatorCache.
func (l *lostBrokers) recent(brokers []wire.BrokerInfo) (nodes []kmsg.MetadataResponseBroker) {
	l.mu.Lock()
	defer l.mu.Unlock()
	since := map[protocol.BrokerID]time.Time{}
	for _, b := range brokers {
		if b.Alive {
			continue
		}
		since[b.ID] = cmp.Or(l.since[b.ID], time.Now())
		if node, ok := brokerNode(b); ok && time.Since(since[b.ID]) < rdkafkaCoordinatorCache {
			nodes = append(nodes, node)
		}
	}
	l.since = since
	return nodes
}

// nodeIDs leaves out IDs that Kafka cannot express. Only brokers without a Kafka listener can have them.
func nodeIDs(brokers ...protocol.BrokerID) []int32 {
	ids := make([]int32, 0, len(brokers))
	for _, id := range brokers {
		if id != 0 && id <= math.MaxInt32 {
			ids = append(ids, int32(id))
		}
	}
	return ids
}

// endpointBrokers is the endpoint type with which DescribeCluster asks for brokers rather than KRaft controllers.
const endpointBrokers = 1

func (c *conn) describeCluster(_ context.Context, req *kmsg.DescribeClusterRequest) *kmsg.DescribeClusterResponse {
	resp := req.ResponseKind().(*kmsg.DescribeClusterResponse)
	if req.Version >= 1 && req.EndpointType != endpointBrokers {
		resp.ErrorCode, resp.ErrorMessage = kerr.MismatchedEndpointType.Code, new("Trunkline has no controller endpoints: connect to the brokers")
		return resp
	}
	brokers := c.brokers()
	resp.ClusterID = c.server.cfg.ClusterName
	_, resp.ControllerID = liveNodes(brokers)
	for _, b := range brokers {
		if n, ok := brokerNode(b); ok && (b.Alive || req.IncludeFencedBrokers) {
			resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{
				NodeID: n.NodeID, Host: n.Host, Port: n.Port, Rack: n.Rack, IsFenced: !b.Alive,
			})
		}
	}
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = c.clusterOperations()
	}
	return resp
}

// clusterOperations returns what the client may do to the cluster, as a bit set of Kafka's ACL operations.
func (c *conn) clusterOperations() int32 {
	bits := int32(1<<kmsg.ACLOperationIdempotentWrite | 1<<kmsg.ACLOperationDescribe)
	if c.principal.HasRole(protocol.RoleObserve, "") {
		bits |= 1 << kmsg.ACLOperationDescribeConfigs
	}
	if c.principal.HasRole(protocol.RoleAdminister, "") {
		bits |= 1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationAlter | 1<<kmsg.ACLOperationAlterConfigs | 1<<kmsg.ACLOperationClusterAction
	}
	return bits
}

// observe makes a request that needs the right to observe the cluster.
func (c *conn) observe(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	resp, err := c.principal.Do(ctx, req)
	return resp, asClusterRefusal(err)
}
