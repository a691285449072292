package trunkline

import (
	"context"

	"github.com/trunkline/trunkline/bench/driver"
)

// mqttTopic is where the listener stores messages by default.
const mqttTopic = "mqtt"

var _ driver.MQTTHost = (*system)(nil)

// MQTTAddresses returns those of the plain listeners.
func (s *system) MQTTAddresses() []string { return s.cluster.MQTTAddresses() }

// MQTTLeaders returns the leaders of the listener's default topic.
func (s *system) MQTTLeaders(ctx context.Context) ([]int, error) { return s.Leaders(ctx, mqttTopic) }
