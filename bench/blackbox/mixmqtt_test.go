//go:build mix

package blackbox

import (
	"fmt"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

const (
	devicesTopic = applicationPrefix + "devices"
	commandName  = "valves/7/command"
)

// device is an MQTT client whose persistent session is offline, with a backlog, between the steps. It subscribes only
// once, and returns to another broker each time. Its last command is also a retained message.
type device struct {
	brokers        []string
	step           int
	sent, received int
}

func (m *mix) newDevice(t *testing.T) *device {
	t.Helper()
	m.createConfigured(t, devicesTopic, client.TopicConfig{})
	d := &device{brokers: m.MQTTAddresses()}
	valve, _ := d.connect(t, "valve", false)
	awaitToken(t, valve.Subscribe("valves/+/command", 2, nil))
	valve.Disconnect(uint(soon.Milliseconds()))
	return d
}

func (d *device) advance(t *testing.T) {
	t.Helper()
	d.step++
	valve, commands := d.connect(t, "valve", false)
	for ; d.received < d.sent; d.received++ {
		m := nextMessage(t, commands)
		for m.Duplicate() && string(m.Payload()) < command(d.received) { // the device may have left before it acknowledged
			m = nextMessage(t, commands)
		}
		require.Equal(t, command(d.received), string(m.Payload()))
	}
	valve.Disconnect(uint(soon.Milliseconds()))

	controller, retained := d.connect(t, "controller", true)
	defer controller.Disconnect(uint(soon.Milliseconds()))
	if d.sent > 0 {
		awaitToken(t, controller.Subscribe(commandName, 0, nil))
		m := nextMessage(t, retained)
		require.True(t, m.Retained())
		require.Equal(t, command(d.sent-1), string(m.Payload()))
	}
	for _, qos := range []byte{1, 2, 1} {
		awaitToken(t, controller.Publish(commandName, qos, true, command(d.sent)))
		d.sent++
	}
}

func command(n int) string { return fmt.Sprintf("command %03d", n) }

func (d *device) connect(t *testing.T, id string, clean bool) (mqtt.Client, <-chan mqtt.Message) {
	t.Helper()
	messages := make(chan mqtt.Message, 100) // more than a test publishes
	c := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + d.brokers[d.step%len(d.brokers)]).
		SetClientID(id).SetCleanSession(clean).SetProtocolVersion(4).SetAutoReconnect(false).
		SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) {
			m.Ack()
			messages <- m
		}))
	awaitToken(t, c.Connect())
	return c, messages
}

func awaitToken(t *testing.T, token mqtt.Token) {
	t.Helper()
	require.True(t, token.WaitTimeout(time.Minute), "the broker did not answer")
	require.NoError(t, token.Error())
}

func nextMessage(t *testing.T, messages <-chan mqtt.Message) mqtt.Message {
	t.Helper()
	select {
	case m := <-messages:
		return m
	case <-time.After(time.Minute):
		t.Fatal("no MQTT message arrived")
		return nil
	}
}
