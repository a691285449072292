package wire

import (
	"iter"
	"strings"
)

// The protocols of listeners.
const (
	ListenerNative        = "native"
	ListenerKafka         = "kafka"
	ListenerMQTT          = "mqtt"
	ListenerMQTTWebSocket = "mqtt_websocket"
	ListenerMQTTQUIC      = "mqtt_quic"
	ListenerHTTP          = "http"
)

// ListenerID identifies the listeners on different brokers that serve the same clients.
type ListenerID struct{ Protocol, Name string }

// Listeners holds a broker's named listeners as PROTOCOL/NAME=HOST:PORT, separated by spaces. The address is empty if the
// listener advertises none. It is a string so that [BrokerInfo] is comparable.
type Listeners string

// With returns the list with one more listener.
func (l Listeners) With(id ListenerID, addr string) Listeners {
	return Listeners(strings.TrimSpace(string(l) + " " + id.Protocol + "/" + id.Name + "=" + addr))
}

// All yields each listener and its advertised address.
func (l Listeners) All() iter.Seq2[ListenerID, string] {
	return func(yield func(ListenerID, string) bool) {
		for entry := range strings.FieldsSeq(string(l)) {
			id, addr, _ := strings.Cut(entry, "=")
			protocol, name, _ := strings.Cut(id, "/")
			if !yield(ListenerID{protocol, name}, addr) {
				return
			}
		}
	}
}

// Find returns the advertised address of a listener, and whether the list has that listener.
func (l Listeners) Find(id ListenerID) (string, bool) {
	for other, addr := range l.All() {
		if other == id {
			return addr, true
		}
	}
	return "", false
}

// Serves reports whether the list has a listener for a protocol.
func (l Listeners) Serves(protocol string) bool {
	for id := range l.All() {
		if id.Protocol == protocol {
			return true
		}
	}
	return false
}
