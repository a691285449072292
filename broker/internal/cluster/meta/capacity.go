package meta

import (
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

// checkCapacity refuses a command that would give a broker more than most replicas, or a large tenant the last of them.
// The command creates or alters a topic, and adds at most so many partitions.
func (im *Image) checkCapacity(c *command, topic string, partitions, most int) error {
	if most == 0 || im.Partitions+partitions <= most/2 {
		return nil
	}
	trial := &state{image: im, loads: loadsOf(im)}
	trial.apply(c) // a command that fails adds nothing, and its proposal reports why
	tenants, others := im.tenantPatterns(topic), loadsOf(im)
	for _, t := range im.byID {
		if len(tenants) > 0 && protocol.MatchesPattern(tenants[0], t.Name) {
			countLoad(others, t.Partitions, -1)
		}
	}
	for id, before := range loadsOf(im) {
		switch after := trial.loads[id].Replicas; {
		case after <= before.Replicas:
		case after > most:
			return protocol.Errorf(protocol.CodeLimitExceeded, "broker %d would have %d replicas, but the limit on open files allows %d: "+
				"raise that limit (ulimit -n) on all brokers, or add brokers", id, after, most)
		case len(tenants) > 0:
			if err := access.CheckReserve("tenant "+tenants[0], "replicas per broker", after-others[id].Replicas, after, most); err != nil {
				return err
			}
		}
	}
	return nil
}
