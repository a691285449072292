package meta

import "github.com/trunkline/trunkline/protocol"

// checkCapacity refuses a command that would take a broker beyond Config.MaxReplicas. The command creates or alters a
// topic, and adds at most so many partitions.
func (s *Service) checkCapacity(c *command, partitions int) error {
	im, most := s.Image(), s.cfg.MaxReplicas
	if most == 0 || im.Partitions+partitions <= most {
		return nil
	}
	trial := &state{image: im, loads: loadsOf(im)}
	trial.apply(c) // a command that fails adds nothing, and its proposal reports why
	for id, before := range loadsOf(im) {
		if after := trial.loads[id].Replicas; after > most && after > before.Replicas {
			return protocol.Errorf(protocol.CodeLimitExceeded, "broker %d would have %d replicas, but the limit on open files allows %d: "+
				"raise that limit (ulimit -n) on all brokers, or add brokers", id, after, most)
		}
	}
	return nil
}
