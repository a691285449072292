package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Responders asks the leader of a topic's partition 0 whether any consumer or worker serves the topic. Readers do not
// count. Any client that sees the topic may ask.
type Responders struct {
	Topic protocol.TopicID
}

// RespondersState says whether a topic is served.
type RespondersState uint8

// The states of a topic's responders. A client treats an unknown one like RespondersPresent.
const (
	RespondersPresent RespondersState = 0
	RespondersPending RespondersState = 1 // none is connected, but one may be about to reconnect; ask again soon
	RespondersAbsent  RespondersState = 2
)

// RespondersOK is the response to [Responders].
type RespondersOK struct {
	State RespondersState
}

func (m *Responders) fields(c *mpack.Codec) { mpack.Uint(c, &m.Topic) }

func (m *RespondersOK) fields(c *mpack.Codec) { mpack.Uint(c, &m.State) }
