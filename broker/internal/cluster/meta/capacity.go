package meta

import (
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

// ReplicaLimit is how many replicas a broker can hold. 0 means any number.
type ReplicaLimit struct {
	Replicas      int
	Cause, Remedy string // for the error
}

// checkCapacity refuses a command that would give a broker too many replicas, or a large tenant the last of them.
// The command creates or alters a topic, and adds at most so many partitions.
func (m *Machine) checkCapacity(c *command, topic string, partitions int, limit ReplicaLimit) error {
	most := limit.Replicas
	if most == 0 || m.Image().Partitions+partitions <= most/2 {
		return nil
	}
	trial := m.trial()
	im, before := trial.image, cloneLoads(trial.loads)
	trial.apply(c) // a command that fails adds nothing, and its proposal reports why
	tenants := im.tenantPatterns(topic)
	for id := range before {
		switch after := trial.loads[id].Replicas; {
		case after <= before[id].Replicas:
		case after > most:
			return protocol.Errorf(protocol.CodeLimitExceeded, "broker %d would have %d replicas, but %s allows %d: %s, or add brokers",
				id, after, limit.Cause, most, limit.Remedy)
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
