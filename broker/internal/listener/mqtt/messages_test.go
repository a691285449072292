package mqtt

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var message = mqtttest.Message

func TestEveryQoSInBothDirections(t *testing.T) {
	simulateVersions(t, func(t *testing.T, w *world, v packet.Version) {
		sub, _ := w.resume(v, "sub")
		pub := w.connect(v, "pub")
		for granted := range uint8(3) {
			sub.Subscribe("meters/#", granted)
			for qos := range uint8(3) {
				for _, name := range []string{"meters/7/reading", "meters//$ *."} {
					pub.Publish(message(name, "", qos))
					got := sub.ExpectMessage(name, "")
					require.Equal(t, min(qos, granted), got.QoS)
					sub.Acknowledge(got)
				}
			}
		}
		require.Equal(t, "7", string(w.records(w.readings)[0].Key))
		require.NotNil(t, w.records(w.log)[0].Value, "an empty payload is no tombstone")

		sub.Send(packet.Packet{Type: packet.Unsubscribe, ID: 2, Filters: []packet.Filter{{Text: []byte("meters/#")}, {Text: []byte("x")}}})
		if ack := sub.Expect(packet.UnsubAck, packet.Success); v == packet.V5 {
			require.Equal(t, []packet.Code{packet.Success, packet.NoSubscriptionExisted}, ack.Codes)
		}
		pub.Publish(message("meters/7/reading", "", 1))
		idle(sub)
	})
}

func TestPacketsOfAnySizeInAnyPieces(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		sub, pub := w.connect(packet.V311, "sub"), w.connect(packet.V311, "pub")
		sub.Subscribe("a", 0)
		var stream []byte
		var payloads []string
		for _, around := range []int{6, smallReadBytes, largeReadBytes, writeBytes, 4 * largeReadBytes} {
			for size := around - 6; size < around+2; size++ {
				p := message("a", strings.Repeat(string(rune('a'+size%26)), size), 0)
				stream, payloads = p.Append(stream, packet.V311), append(payloads, string(p.Payload))
			}
		}
		for _, piece := range []int{len(stream), 331} {
			for rest := stream; len(rest) > 0; rest = rest[min(piece, len(rest)):] {
				pub.Write(rest[:min(piece, len(rest))])
			}
			for _, payload := range payloads {
				sub.ExpectMessage("a", payload)
			}
		}
		synctest.Wait()
		require.Zero(t, w.received())
	})
}

func TestPropertiesBecomeHeadersAndReturn(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		sub, _ := w.resume(packet.V5, "sub")
		sub.Send(packet.Packet{
			Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: []byte("+"), QoS: 1}},
			Properties: packet.Properties{number(packet.SubscriptionIdentifier, 300)},
		})
		sub.Expect(packet.SubAck, packet.Success)
		sub.Close()
		properties := packet.Properties{
			user("b", "1"), user(attr.TTL, "1"), user("", ""), user(attr.UserPrefix+"x", "2"), user("b", "0"), number(packet.PayloadFormat, 1),
			text(packet.ResponseTopic, "re"), text(packet.CorrelationData, "\x00\xff"), text(packet.ContentType, "text/plain"),
		}
		pub := w.connect(packet.V5, "pub")
		pub.Publish(message("a", "expires", 1, number(packet.MessageExpiry, 5)))
		pub.Publish(message("a", "lasts", 1, append(properties, number(packet.MessageExpiry, 60))...))
		require.Equal(t, []batch.HeaderField{{Key: "b", Value: []byte("1")}, {Key: attr.UserPrefix + attr.TTL, Value: []byte("1")}},
			w.records(w.log)[1].Headers[:2])

		time.Sleep(10 * time.Second)
		sub, _ = w.resume(packet.V5, "sub")
		require.Equal(t, append(properties, number(packet.MessageExpiry, 50), number(packet.SubscriptionIdentifier, 300)),
			sub.ExpectMessage("a", "lasts").Properties)
	})
}

func TestRecordsOfOtherProtocolsAreNeverMalformed(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		sub := w.connect(packet.V5, "sub", number(packet.ReceiveMaximum, 1), number(packet.MaximumPacketSize, 100))
		sub.Subscribe("#", 1)
		for _, key := range []string{"", "a/+", "\xff", "a\x00", "meters/7/reading", strings.Repeat("a", 100)} {
			w.write(batch.Record{Key: []byte(key)})
		}
		var headers []batch.HeaderField
		for _, h := range [][2]string{
			{"\xff", "a"}, {"binary", "\xff"}, {"long", strings.Repeat("a", 1<<16)}, {attr.ResponseTopic, "#"}, {attr.UTF8, "2"}, {attr.Priority, "1"},
			{attr.ContentType, "first"}, {attr.ContentType, "last"}, {"fine", "yes"},
		} {
			headers = append(headers, batch.HeaderField{Key: h[0], Value: []byte(h[1])})
		}
		w.write(batch.Record{Key: []byte("a"), Headers: headers})
		got := sub.ExpectMessage("a", "")
		require.Equal(t, packet.Properties{text(packet.ContentType, "last"), user("fine", "yes")}, got.Properties)

		w.write(batch.Record{Key: []byte("b")})
		idle(sub) // the client's receive maximum is reached
		sub.Acknowledge(got)
		sub.ExpectMessage("b", "")
	})
}

func TestSubscriptionOptions(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c, retained := w.connect(packet.V5, "c"), message("a", "kept", 0)
		retained.Retain = true
		subscribe := func(f packet.Filter) packet.Packet {
			f.Text = []byte("a")
			return packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{f}}
		}
		c.Send(retained, subscribe(packet.Filter{}))
		c.Expect(packet.SubAck, packet.Success)
		require.True(t, c.ExpectMessage("a", "kept").Retain, "the publish takes effect before the subscription")
		c.Send(retained)
		require.False(t, c.ExpectMessage("a", "kept").Retain)

		c.Send(subscribe(packet.Filter{RetainHandling: 1, KeepRetain: true, NoLocal: true}), retained)
		c.Expect(packet.SubAck, packet.Success)
		idle(c)
		w.connect(packet.V5, "other").Send(retained)
		require.True(t, c.ExpectMessage("a", "kept").Retain)
	})
}

func TestInvalidFilters(t *testing.T) {
	simulateVersions(t, func(t *testing.T, w *world, v packet.Version) {
		for _, filter := range []string{"", "a/#/b", "a+", "$share/g", "$share//a", "$share/+/a"} {
			c := w.connect(v, "c")
			c.Send(packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: []byte(filter)}, {Text: []byte("a"), QoS: 1}}})
			if v == packet.V5 {
				require.Equal(t, []packet.Code{packet.TopicFilterInvalid, 1}, c.Expect(packet.SubAck, packet.Success).Codes, filter)
				c.Send(packet.Packet{Type: packet.Disconnect})
			}
			c.ExpectEnd(packet.Success)
		}
	})
}

func TestTopicAliases(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c, alias := w.connect(packet.V5, "c", number(packet.TopicAliasMaximum, 1)), number(packet.TopicAlias, 1)
		c.Subscribe("+", 0)
		for _, step := range []struct {
			sent, received string
			properties     packet.Properties
		}{{"a", "a", packet.Properties{alias}}, {"", "", packet.Properties{alias}}, {"b", "b", nil}, {"", "b", nil}} {
			c.Send(message(step.sent, "", 0, number(packet.TopicAlias, maxAliases)))
			require.Equal(t, step.properties, c.ExpectMessage(step.received, "").Properties)
		}
	})
}

func TestExactlyOnceSurvivesAReconnection(t *testing.T) {
	simulateVersions(t, func(t *testing.T, w *world, v packet.Version) {
		c, _ := w.resume(v, "c")
		p := message("a", "once", 2)
		c.Send(p)
		c.Expect(packet.PubRec, packet.Success)
		c.Close()
		c, present := w.resume(v, "c")
		require.True(t, present)
		p.Duplicate = true
		c.Publish(p)
		require.Len(t, w.records(w.log), 1)

		unknown := map[packet.Version]packet.Code{packet.V5: packet.PacketIDNotFound}[v]
		c.Send(packet.Packet{Type: packet.PubRel, ID: p.ID})
		c.Expect(packet.PubComp, packet.Success)
		c.Send(packet.Packet{Type: packet.PubRec, ID: 9})
		c.Expect(packet.PubRel, unknown)
	})
}

func TestABurstIsAcknowledgedWithoutReleases(t *testing.T) {
	simulateVersions(t, func(t *testing.T, w *world, v packet.Version) {
		c := w.connect(v, "c")
		for qos := uint8(1); qos <= 2; qos++ {
			packets := make([]packet.Packet, 1100)
			for i := range packets {
				packets[i] = message("a", "", qos)
				packets[i].ID += uint16(i)
			}
			c.Send(packets...)
			for i := range packets {
				require.Equal(t, packets[i].ID, c.Expect(packet.PubAck+packet.Type(qos-1), packet.Success).ID)
			}
		}
	})
}

func TestRefusedPublishesAndSubscriptions(t *testing.T) {
	simulateVersions(t, func(t *testing.T, w *world, v packet.Version) {
		w.Govern(map[string][]wire.Rule{"meter": {{Role: protocol.RolePublish, Topics: "readings"}, {Role: protocol.RoleConsume, Topics: "mqtt"}}})
		for qos := range uint8(3) {
			c, explained := w.dial(v), qos == 1
			c.Connect(packet.Login{Clean: true, UserName: []byte("any"), Password: []byte("meter")}, number(packet.RequestProblemInfo, uint32(qos%2)))
			c.Send(packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: []byte("meters/+/reading")}, {Text: []byte("#")}}})
			refused := map[packet.Version]packet.Code{packet.V311: packet.UnspecifiedError, packet.V5: packet.NotAuthorised}[v]
			require.Equal(t, []packet.Code{refused, 0}, c.Expect(packet.SubAck, packet.Success).Codes)

			c.Send(message("meters/7/reading", "", 1), message("a", "", qos))
			c.Expect(packet.PubAck, packet.Success)
			if v == packet.V311 || qos == 0 {
				c.ExpectEnd(packet.NotAuthorised)
				continue
			}
			ack := c.Expect(packet.PubAck+packet.Type(qos-1), packet.NotAuthorised)
			require.Equal(t, explained, ack.Properties.Find(packet.ReasonString) != nil)
			idle(c)
		}
		require.Empty(t, w.records(w.log))
	})
}

func TestATransientFailureIsNeverAnswered(t *testing.T) {
	simulateVersions(t, func(t *testing.T, w *world, v packet.Version) {
		for _, code := range []protocol.Code{protocol.CodeOverloaded, protocol.CodeTopicNotFound} {
			c, release := w.connect(v, "c"), w.log.Stall()
			w.log.FailAppends(protocol.Errorf(code, "not now"))
			c.Send(message("a", "fails", 1), message("meters/7/reading", "is stored, but must not be acknowledged first", 1))
			synctest.Wait()
			release()
			c.ExpectEnd(packet.ServerBusy)
		}
		require.Len(t, w.records(w.readings), 2)
	})
}

// limit turns access control on, and lets the token "slow" publish within a quota.
func (w *world) limit(quota wire.Quota) {
	hash := sha256.Sum256([]byte("slow"))
	require.NoError(w.t, w.Meta.ChangeIdentity(w.t.Context(), "slow", func() (*wire.Identity, error) {
		return &wire.Identity{
			Name: "slow", Rules: []wire.Rule{{Role: protocol.RolePublish, Topics: "mqtt"}}, Quota: quota,
			Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: hash[:]}},
		}, nil
	}))
	w.Govern(nil)
}

func TestAClientWaitsForItsQuotaWithoutTheBrokersBudget(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.limit(wire.Quota{BytesPerSecond: 20_000})
		c, begun := w.dial(packet.V5), time.Now()
		c.Connect(packet.Login{Password: []byte("slow")})
		held := make(chan int, 1)
		time.AfterFunc(time.Second, func() { held <- w.server.cfg.Budgets().Requests.Usage().Used })
		c.Publish(message("a", strings.Repeat("x", 100_000), 1))
		require.Zero(t, <-held)
		require.InDelta(t, 4.5, time.Since(begun).Seconds(), 1, "the message is charged once")
	})
}

func TestPublishesBeforeTheEndAreAppended(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.limit(wire.Quota{RecordsPerSecond: 1})
		c := w.dial(packet.V5)
		c.Connect(packet.Login{KeepAlive: 1, Password: []byte("slow"), Will: &packet.Will{Message: message("will", "", 0).Message}})
		var packets []packet.Packet
		for i := range 10 {
			packets = append(packets, message("a", fmt.Sprint(i), 1))
		}
		begun := time.Now()
		c.Send(packets...)
		for range packets {
			c.Expect(packet.PubAck, packet.Success)
		}
		require.Greater(t, time.Since(begun), 5*time.Second, "the quota has held the reader for longer than the keep-alive")

		c.Send(append(packets, packet.Packet{Type: packet.Disconnect})...)
		c.Close()
		time.Sleep(time.Minute)
		require.Len(t, w.records(w.log), 20, "and no will")
		require.Equal(t, 1, w.closed(reasonClient))
	})
}
