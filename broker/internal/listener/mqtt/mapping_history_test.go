package mqtt

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol/batch"
)

type fakeRegistry struct {
	atomic.Pointer[[]backend.MQTTMapping]
}

func (*fakeRegistry) Register(context.Context) error    { return nil }
func (r *fakeRegistry) Mappings() []backend.MQTTMapping { return *r.Load() }

// withRules returns another listener on the same partitions.
func (w *world) withRules(registry MappingRegistry, rules []string) *world {
	other, cfg := *w, w.server.cfg
	other.tcp = newPipeListener()
	cfg.Ports, cfg.Mapping, cfg.Registry, cfg.Registerer = []Port{{Socket: other.tcp, Transport: TCP}}, newMapping(w.t, rules...), registry, prometheus.NewRegistry()
	other.server = Start(cfg)
	w.t.Cleanup(other.server.Close)
	return &other
}

// pass lets time pass, for the partitions too.
func (w *world) pass(d time.Duration) int64 {
	time.Sleep(d)
	now := time.Now().UnixMilli()
	w.log.SetTime(now)
	w.readings.SetTime(now)
	return now
}

func (w *world) retain(name, value string) {
	w.pass(2 * time.Second)
	p := mqtttest.Message(name, value, 1)
	p.Retain = true
	w.connect(packet.V5, "app").Publish(p)
}

func TestSessionsFollowRulesThatChangeBrokerByBroker(t *testing.T) {
	for name, rules := range map[string][2][]string{
		"added":   {nil, {"a/{key}=readings"}},
		"removed": {{"a/{key}=readings"}, nil},
		"changed": {{"a/{key}=readings"}, {"a/{key}/set=readings"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				registry := w.registry
				first, second := backend.MQTTMapping{Topic: "mqtt", Rules: rules[0]}, backend.MQTTMapping{Topic: "mqtt", Rules: rules[1]}
				registry.Store(&[]backend.MQTTMapping{first})
				before, after := w.withRules(registry, rules[0]), w.withRules(registry, rules[1])
				before.retain("a/2/set", "kept")
				before.retain("a/3/set", "cleared")
				online, member := before.connect(packet.V5, "online"), before.connect(packet.V5, "member")
				offline, _ := before.resume(packet.V5, "offline")
				online.Subscribe("a/1/set", 1)
				member.Subscribe("$share/g/a/4/set", 1)
				offline.Subscribe("a/1/#", 1)
				offline.Send(packet.Packet{Type: packet.Disconnect})
				before.retain("a/1/set", "1")

				second.From = w.pass(5 * time.Second)
				registry.Store(&[]backend.MQTTMapping{first, second})
				after.connect(packet.V5, "app").Publish(mqtttest.Message("a/1/set", "2", 1))
				w.pass(6 * time.Second)
				before.retain("a/1/set", "3")
				after.retain("a/1/set", "4")
				after.connect(packet.V5, "app").Publish(mqtttest.Message("a/4/set", "job", 1))
				member.ExpectMessage("a/4/set", "job")
				first.Until = w.pass(time.Second)
				registry.Store(&[]backend.MQTTMapping{first, second})
				offline, _ = after.resume(packet.V5, "offline")
				for _, value := range []string{"1", "2", "3", "4"} {
					online.ExpectMessage("a/1/set", value)
					offline.ExpectMessage("a/1/set", value)
				}

				if w.pass(2 * time.Minute); name == "added" {
					w.write(batch.Record{Key: []byte("a/1/set"), Value: []byte("forged")})
				}
				after.retain("a/3/set", "")
				late := after.connect(packet.V5, "late")
				late.Subscribe("a/+/set", 1)
				late.ExpectMessage("a/2/set", "kept")
				late.ExpectMessage("a/1/set", "4")
				idle(late)
				idle(offline)
			})
		})
	}
}

func TestADelayedWillFollowsItsNameAndReplacesItsRetainedMessage(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		first, second := backend.MQTTMapping{Topic: "mqtt"}, backend.MQTTMapping{Topic: "mqtt", Rules: []string{"a/{key}=readings"}}
		w.registry.Store(&[]backend.MQTTMapping{first})
		before, after := w.withRules(w.registry, nil), w.withRules(w.registry, second.Rules)
		before.retain("a/1", "online")
		will := &packet.Will{Message: message("a/1", "offline", 1).Message, Properties: packet.Properties{number(packet.WillDelay, 120)}}
		will.Retain = true
		device := before.dial(packet.V5)
		device.Connect(packet.Login{Will: will}, number(packet.SessionExpiry, 600))
		device.Send(packet.Packet{Type: packet.Disconnect, Code: packet.DisconnectWithWill})
		first.Until = w.pass(time.Second)
		second.From = first.Until
		w.registry.Store(&[]backend.MQTTMapping{first, second})

		w.pass(110 * time.Second)
		watcher := after.connect(packet.V5, "watcher")
		watcher.Subscribe("a/1", 1)
		watcher.ExpectMessage("a/1", "online")
		w.pass(20 * time.Second)
		watcher.ExpectMessage("a/1", "offline")
		watcher.Subscribe("a/1", 1)
		watcher.ExpectMessage("a/1", "offline")
		idle(watcher)
	})
}
