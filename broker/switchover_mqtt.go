package broker

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// mqttSaveTimeout bounds the delay of a planned switch, because a dead broker saves no sessions.
	mqttSaveTimeout = 2 * time.Second
	mqttSavePoll    = 20 * time.Millisecond
)

// awaitMQTTSaved waits until all brokers have saved the sessions that evacuateMQTT ends. It must precede the sealing of
// any partition, or the other site would repeat the QoS 1 messages since each session's last checkpoint.
func (b *Broker) awaitMQTTSaved(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, mqttSaveTimeout)
	defer cancel()
	for b.backend.MayHaveConnectedSessions(ctx) {
		if !wait.For(ctx, mqttSavePoll) {
			return
		}
	}
}
