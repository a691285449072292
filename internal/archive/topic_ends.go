package archive

import "github.com/trunkline/trunkline/protocol"

// TopicEnds says how far a topic had come at a cut. Only a replay can tell, so `trunklined replay` passes it to
// `trunkline archive restore-topic`.
type TopicEnds struct {
	Next map[protocol.Partition]protocol.Offset `json:"next"`
	// Unknown lists the partitions whose newest records the cut may lack.
	Unknown []protocol.Partition `json:"unknown,omitempty"`
	// Held says that the topic had itself been restored, and was not resumed.
	Held bool `json:"held,omitempty"`
}
