package health

import (
	"fmt"

	"github.com/trunkline/trunkline/cmd/internal/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// open finds brokers that ask clients for nothing.
func (c *Facts) open() []Finding {
	var open []protocol.BrokerID
	for _, b := range c.answering() {
		if b.Open {
			open = append(open, b.ID)
		}
	}
	if len(open) == 0 {
		return nil
	}
	return []Finding{ofCluster(Warning, "open_to_all", fmt.Sprintf("Everybody who reaches %s may do everything, also delete topics.", phrase.Brokers(open)),
		"Turn access control on: docs/security.md, \"Who may do what\". If this is intended, set auth.anonymous: true on all brokers.")}
}
