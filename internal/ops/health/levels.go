package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// BrokerLevels is what one broker says of levels.
type BrokerLevels struct {
	Broker  uint64 `json:"broker"`
	Version string `json:"version"`
	Lowest  uint8  `json:"lowest"`
	Highest uint8  `json:"highest"`
	Error   string `json:"error,omitempty"`
}

// Levels is the cluster's level and what it could be.
type Levels struct {
	Level    uint8          `json:"level"`
	Raised   uint8          `json:"raised_from,omitempty"` // by this command
	Shared   uint8          `json:"shared"`                // highest that all that answer understand, and never below Level
	Newest   uint8          `json:"newest"`                // highest that some broker understands
	Holding  []string       `json:"holding"`               // sentences: what keeps the cluster from Newest, or from being asked
	Silent   bool           `json:"silent"`                // some broker does not answer: nothing can be raised
	Versions []string       `json:"versions"`
	Brokers  []BrokerLevels `json:"brokers"`
}

func LevelsOf(brokers []client.BrokerStatus) Levels {
	r := Levels{Brokers: []BrokerLevels{}, Holding: []string{}}
	by := map[string][]protocol.BrokerID{}
	for _, b := range brokers {
		row := BrokerLevels{Broker: uint64(b.ID), Version: b.Version, Lowest: uint8(b.Levels.Lowest), Highest: uint8(b.Levels.Highest)}
		if b.Err != nil {
			row.Error, r.Silent = b.Err.Error(), true
			r.Holding = append(r.Holding, fmt.Sprintf("broker %d is not responding", b.ID))
		} else {
			by[b.Version] = append(by[b.Version], b.ID)
			r.Level, r.Newest = max(r.Level, uint8(b.Level)), max(r.Newest, row.Highest)
			r.Shared = min(cmp.Or(r.Shared, row.Highest), row.Highest)
		}
		r.Brokers = append(r.Brokers, row)
	}
	r.Shared = max(r.Shared, r.Level) // a broker that was just restarted may be behind
	for _, row := range r.Brokers {
		if row.Error == "" && row.Highest < r.Newest {
			r.Holding = append(r.Holding, fmt.Sprintf("broker %d runs release %s, which understands %s", row.Broker, row.Version,
				protocol.Levels{Lowest: protocol.Level(row.Lowest), Highest: protocol.Level(row.Highest)}))
		}
	}
	r.Versions = slices.Sorted(maps.Keys(by))
	return r
}

// CanRaise reports whether the cluster can be raised now.
func (r Levels) CanRaise() bool { return !r.Silent && r.Shared > r.Level }

// Summary says what the level is and why it is not higher.
func (r Levels) Summary() string {
	raised := ""
	if r.Raised != 0 {
		raised = fmt.Sprintf("The cluster was raised from level %d to level %d. Brokers whose release does not understand that level are now refused. ", r.Raised, r.Level)
	}
	switch {
	case r.CanRaise() && r.Shared < r.Newest:
		return fmt.Sprintf("The cluster is at level %d; all brokers understand level %d. Level %d is held back: %s.", r.Level, r.Shared, r.Newest,
			strings.Join(r.Holding, "; "))
	case r.CanRaise():
		return fmt.Sprintf("The cluster is at level %d; all brokers understand level %d.", r.Level, r.Shared)
	case r.Newest > r.Level && len(r.Holding) > 0:
		return raised + fmt.Sprintf("The cluster stays at level %d. Level %d is held back: %s.", r.Level, r.Newest, strings.Join(r.Holding, "; "))
	case r.Silent:
		return fmt.Sprintf("The cluster is at level %d: %s.", r.Level, strings.Join(r.Holding, "; "))
	}
	return raised + fmt.Sprintf("The cluster is at level %d, the highest that its brokers understand.", r.Level)
}

// RestartReminder reminds of the restart that an upgrade lacks if no broker runs the release of this program.
func (r Levels) RestartReminder(installed string) string {
	if len(r.Versions) == 0 || slices.Contains(r.Versions, installed) {
		return ""
	}
	return fmt.Sprintf("No broker runs release %s, which is the release of this program. If it is installed on their machines, restart them with `trunkline cluster roll`.\n", installed)
}
