package localcluster

import (
	"encoding/json"
	"fmt"
)

// MQTTAddresses returns the plain TCP addresses for MQTT clients as host:port, including those of brokers that do not run. It
// returns nil if the cluster has no MQTT listeners.
func (c *Cluster) MQTTAddresses() []string {
	return c.addresses(func(b Broker) string { return b.MQTT })
}

// MQTTWebSocketURLs returns the URLs for MQTT over WebSocket, like [Cluster.MQTTAddresses].
func (c *Cluster) MQTTWebSocketURLs() []string { return c.addresses(c.MQTTWebSocketURL) }

// MQTTWebSocketURL returns a broker's URL for MQTT over WebSocket, or "" if it has none. The scheme is wss if the cluster sets
// mqtt.websocket_tls.
func (c *Cluster) MQTTWebSocketURL(b Broker) string {
	if b.MQTTWebSocket == "" {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	scheme := "ws"
	if yamlScalar(c.state.Config["mqtt.websocket_tls"]) == true {
		scheme = "wss"
	}
	return fmt.Sprintf("%s://%s/mqtt", scheme, b.MQTTWebSocket)
}

// MQTTTLSAddresses returns the addresses for MQTT over TLS, or nil unless Spec.MQTTSecure was set.
func (c *Cluster) MQTTTLSAddresses() []string {
	return c.addresses(func(b Broker) string { return b.MQTTTLS })
}

// MQTTQUICAddresses returns the UDP addresses for MQTT over QUIC, or nil unless Spec.MQTTSecure was set.
func (c *Cluster) MQTTQUICAddresses() []string {
	return c.addresses(func(b Broker) string { return b.MQTTQUIC })
}

// List returns the value for a key of Spec.Config that takes a list, such as mqtt.rules.
func List(items ...string) string {
	text, _ := json.Marshal(append([]string{}, items...)) // strings always marshal, and JSON is YAML
	return string(text)
}

// mqttConfig returns the section mqtt of the broker's configuration.
func (b *Broker) mqttConfig() map[string]any {
	conf := map[string]any{"listen": b.MQTT, "websocket_listen": b.MQTTWebSocket}
	if b.MQTTTLS != "" {
		conf["tls_listen"], conf["quic_listen"] = b.MQTTTLS, b.MQTTQUIC
	}
	return conf
}
