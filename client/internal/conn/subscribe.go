package conn

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Subscribe asks for metadata, in place of what was asked for before. m must not change any more. It does not block. A broker without
// protocol.FeatureMetadataChanges has been asked for everything already.
func (c *Conn) Subscribe(m *wire.MetadataSubscribe) {
	if c.Speaks(protocol.FeatureMetadataChanges) && c.topics.Swap(m) != m {
		c.nudge(otherTopics)
	}
}
