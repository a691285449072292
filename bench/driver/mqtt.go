package driver

import "context"

// MQTTHost is a System that was opened with Options.MQTT. Its nodes are own ones.
type MQTTHost interface {
	Collector
	// MQTTAddresses returns the host:port of each node's listener, in the order of their IDs. The listeners speak plain TCP
	// and need no login.
	MQTTAddresses() []string
	// MQTTLeaders is Leaders for the partitions that store the MQTT messages, which may not exist before the first one.
	MQTTLeaders(ctx context.Context) ([]int, error)
}
