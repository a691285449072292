package jetstream

import (
	"context"
	"fmt"
	"strconv"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/internal/xslices"
)

// mqttStream is the one stream in which the MQTT listener stores all QoS 1 and 2 messages.
const mqttStream = "$MQTT_msgs"

var _ driver.MQTTHost = (*system)(nil)

// MQTTAddresses returns those of the servers' MQTT listeners.
func (s *system) MQTTAddresses() []string {
	return xslices.Map(s.servers, func(srv server) string { return fmt.Sprintf("127.0.0.1:%d", srv.site.MQTT) })
}

// MQTTLeaders returns the leader of the stream of messages.
func (s *system) MQTTLeaders(ctx context.Context) ([]int, error) {
	return []int{s.leader(ctx, mqttStream)}, ctx.Err()
}

// mqttSettings are those of a cluster that is measured through its MQTT listeners.
func (s *system) mqttSettings() []driver.Setting {
	return []driver.Setting{
		{
			Key: "mqtt.stream_replicas", Value: strconv.Itoa(s.servers[0].site.Replicas),
			Why: "each subscription is a consumer with as many replicas; the server ignores consumer_replicas",
		},
		{Key: "mqtt.ack_wait", Value: ackWait.String(), Why: "what was on its way when a server died comes again; 30 s would be a long pause"},
	}
}
