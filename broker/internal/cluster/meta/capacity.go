package meta

import (
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/protocol"
)

// ReplicaLimit is how many replicas a broker can hold. 0 means any number.
type ReplicaLimit struct {
	Replicas      int
	Cause, Remedy string // for the error
}

// Capacity is what a broker can hold. The zero value stands for any number of replicas.
type Capacity struct {
	// Awake applies to all replicas until partitions can sleep, and then to those of one topic, which a consumer needs
	// together.
	Awake ReplicaLimit
	// Total includes the replicas that sleep.
	Total ReplicaLimit
}

// A list of all topics must fit in one frame. These are generous sizes of an entry, without its name and settings.
const (
	listedTopicBytes     = 72
	listedPartitionBytes = 24
	maxListBytes         = protocol.MaxMetadataBytes - 512<<10
)

func listBytes(c *catalog.Catalog) int {
	return c.Len()*listedTopicBytes + c.Partitions*listedPartitionBytes + c.NameBytes + c.SettingsBytes
}

// checkCapacity refuses a command that would give a broker too many replicas, or a large tenant the last of them.
// The command creates or alters a topic, and adds at most so many partitions.
func (m *Machine) checkCapacity(c *command, topic string, partitions int, capacity Capacity) error {
	limit := capacity.Awake
	if limit.Replicas == 0 || m.Image().Partitions+partitions <= min(limit.Replicas/2, 1000) {
		return nil
	}
	if m.Image().Level >= LevelRelease05 {
		limit = capacity.Total
	}
	most := limit.Replicas
	trial := m.trial()
	im, before := trial.image, cloneLoads(trial.loads)
	trial.apply(c) // a command that fails adds nothing, and its proposal reports why
	if size := listBytes(&trial.image.catalog); size > maxListBytes && size > listBytes(&im.catalog) {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the list of all topics would exceed %d bytes: delete some, or use shorter names", maxListBytes)
	}
	ofTopic := map[protocol.BrokerID]int{}
	if t, ok := trial.image.TopicNamed(topic); ok {
		for _, p := range t.Partitions {
			for _, r := range p.Replicas {
				ofTopic[r.Broker]++
			}
		}
	}
	tenants := im.tenantPatterns(topic)
	for id := range before {
		switch after := trial.loads[id].Replicas; {
		case after <= before[id].Replicas:
		case after > most:
			return protocol.Errorf(protocol.CodeLimitExceeded, "broker %d would have %d replicas, but %s allows %d: %s, or add brokers",
				id, after, limit.Cause, most, limit.Remedy)
		case ofTopic[id] > capacity.Awake.Replicas:
			return protocol.Errorf(protocol.CodeLimitExceeded, "broker %d would have %d replicas of the topic, but %s allows %d in use: %s, or add brokers",
				id, ofTopic[id], capacity.Awake.Cause, capacity.Awake.Replicas, capacity.Awake.Remedy)
		case len(tenants) > 0 && access.InReserve(after, most):
			others := cloneLoads(before)
			for t := range im.byID.Values() {
				if protocol.MatchesPattern(tenants[0], t.Name) {
					countLoad(others, t.Partitions, -1)
				}
			}
			if err := access.CheckReserve("tenant "+tenants[0], "replicas per broker", after-others[id].Replicas, after, most); err != nil {
				return err
			}
		}
	}
	return nil
}

// trial returns a state on which a command for a topic can be tried without any effect.
func (m *Machine) trial() *state {
	m.applying.Lock()
	defer m.applying.Unlock()
	return &state{image: m.state.image, loads: cloneLoads(m.state.loads)}
}

func cloneLoads(loads map[protocol.BrokerID]*Load) map[protocol.BrokerID]*Load {
	c := make(map[protocol.BrokerID]*Load, len(loads))
	for id, l := range loads {
		c[id] = new(*l)
	}
	return c
}

// TenantPattern returns the pattern of the topics of the tenant to which a topic belongs, or "".
func (im *Image) TenantPattern(topic string) string {
	if tenants := im.tenantPatterns(topic); len(tenants) > 0 {
		return tenants[0]
	}
	return ""
}
