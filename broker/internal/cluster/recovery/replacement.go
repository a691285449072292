package recovery

import (
	"errors"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

var errLost = errors.New("the replica was lost with the broker's previous data directory")

// reasonEmpty isolates a data directory that has not taken part in any shard yet. The fence file stores this text.
const reasonEmpty = "the broker has returned with an empty data directory"

// Inherit durably fences every replica of a broker that replaces its former self with an empty data directory.
func (m *Manager) Inherit() error { return m.isolate(reasonEmpty) }

// explain tells an only copy that is lost from one that is merely outdated, which an operator may keep.
func (m *Manager) explain(f controller.Fault) error {
	stored := func(s raftnode.Stored) bool { return s.Shard == f.Shard }
	if errors.Is(f.Err, controller.ErrOutdatedCopy) && m.cfg.Inherits() && !slices.ContainsFunc(m.parts.Node.Stored(), stored) {
		return errLost
	}
	return f.Err
}

// formerExcluded reports whether the broker's previous data directory could not form a majority with the other voters
// if it came back. Until then the replica must not even acknowledge entries, or its ID could count in two majorities.
// A broker that has answered this one has durably stored its directory, and refuses the previous one.
func (m *Manager) formerExcluded(voters []protocol.BrokerID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	unaware := xslices.Count(voters, func(b protocol.BrokerID) bool { return b != m.cfg.Self && !m.answered[b] })
	return !slices.Contains(voters, m.cfg.Self) || unaware+1 <= len(voters)/2
}
