package mqtt

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var picture = strings.Repeat("x", 600<<10)

// upload sends pictures in the background, for as long as the broker takes them.
func upload(c *mqtttest.Client, name string, count int) {
	p := message(name, picture, 0)
	go func() {
		for range count {
			c.Write(p.Append(nil, packet.V5))
		}
	}()
	synctest.Wait()
}

func TestControlPacketsPassAStalledPublish(t *testing.T) {
	for _, transport := range []Transport{TCP, WebSocket} {
		simulate(t, func(t *testing.T, w *world) {
			c := w.dial(packet.V5)
			if transport == WebSocket {
				c = mqtttest.New(t, overWebSocket(t, w.webSocket.dial()), packet.V5)
			}
			c.Connect(packet.Login{Will: &packet.Will{Message: message("will", "", 0).Message}}, number(packet.ReceiveMaximum, 1))
			c.Subscribe("command", 1)
			c.Send(message("once", "", 2))
			c.Expect(packet.PubRec, packet.Success)
			resume := w.readings.Stall()
			upload(c, "meters/1/reading", 2)

			c.Ping()
			c.Send(packet.Packet{Type: packet.PubRel, ID: 1})
			c.Expect(packet.PubComp, packet.Success)
			for range 2 {
				w.write(batch.Record{Key: []byte("command")})
				c.Acknowledge(c.ExpectMessage("command", ""))
			}
			c.Send(packet.Packet{Type: packet.Disconnect})
			c.ExpectEnd(packet.Success)

			time.Sleep(time.Minute)
			resume()
			time.Sleep(time.Second)
			require.Len(t, w.records(w.readings), 2)
			require.Len(t, w.records(w.log), 3, "there is no will")
		})
	}
}

func TestAThrottledClientIsKeptAliveUntilItHangsUp(t *testing.T) {
	for pictures, noticed := range map[int]time.Duration{2: abandonedTimeout, 5: 5*time.Second + lastPacketsTimeout} {
		simulate(t, func(t *testing.T, w *world) {
			w.limit(wire.Quota{BytesPerSecond: 1000})
			c := w.dial(packet.V5)
			told := c.Connect(packet.Login{KeepAlive: 10, Password: []byte("slow")}).Properties
			require.EqualValues(t, 16, told.Number(packet.ReceiveMaximum, 0))
			upload(c, "a", pictures)
			require.Less(t, w.received(), readAheadBytes+len(picture))
			for range 10 {
				begun := time.Now()
				if pictures == 2 { // otherwise a ping could not be written
					c.Send(packet.Packet{Type: packet.PingReq})
				}
				c.Expect(packet.PingResp, packet.Success)
				require.LessOrEqual(t, time.Since(begun), 5*time.Second)
			}
			c.Close()
			time.Sleep(noticed + time.Second)
			require.Equal(t, 1, w.closed(reasonNetwork))
		})
	}
}

func TestAStalledPartitionLeavesRoomForOthers(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.server.cfg.Slots[0].SetLimit(100)
		resume := w.readings.Stall()
		for range 30 {
			upload(w.connect(packet.V5, ""), "meters/1/reading", 1)
		}
		require.NotZero(t, w.server.cfg.Budgets().Requests.Usage().Waiting)
		w.connect(packet.V5, "").Publish(message("alarm", picture, 1))
		resume()
		time.Sleep(time.Minute)
		require.Len(t, w.records(w.readings), 30)
	})
}

func TestSubscribersShareALargeRetainedMessage(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		p := message("image", picture, 1)
		p.Retain = true
		w.connect(packet.V5, "").Publish(p)
		var devices []*mqtttest.Client
		for range 8 {
			c := w.connect(packet.V5, "")
			c.Subscribe("image", 0)
			devices = append(devices, c)
		}
		time.Sleep(time.Second)
		require.InDelta(t, len(picture), w.server.cfg.Budgets().MQTTDeliveries.Usage().Used, 1000)
		for _, c := range devices {
			c.ExpectMessage("image", picture)
		}
	})
}

func TestDevicesThatDoNotAcknowledgeGiveUpMemoryAndLoseNothing(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		var devices []*mqtttest.Client
		var first []packet.Packet
		for i := range 8 {
			c, name := w.connect(packet.V5, "", number(packet.ReceiveMaximum, 1)), fmt.Sprint(i)
			c.Subscribe(name, 1)
			for n := range 3 {
				w.write(batch.Record{Key: []byte(name), Value: fmt.Append(nil, n, picture)})
			}
			devices, first = append(devices, c), append(first, c.ExpectMessage(name, "0"+picture))
			require.Less(t, w.server.cfg.Budgets().MQTTDeliveries.Usage().Used, poolBytes)
		}
		time.Sleep(time.Minute)
		for i, c := range devices {
			c.Acknowledge(first[i])
			c.Acknowledge(c.ExpectMessage(fmt.Sprint(i), "1"+picture))
			c.Acknowledge(c.ExpectMessage(fmt.Sprint(i), "2"+picture))
			idle(c)
		}
	})
}

func TestDevicesThatDoNotReadDelayNoOtherAccount(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		rules := []wire.Rule{{Role: protocol.RoleConsume, Topics: "mqtt"}}
		w.Govern(map[string][]wire.Rule{"acme": rules, "bolt": rules})
		sendTo := func(account, name, payload string) *mqtttest.Client {
			c := w.dial(packet.V5)
			c.Connect(packet.Login{Password: []byte(account)})
			c.Subscribe(name, 0)
			w.write(batch.Record{Key: []byte(name), Value: []byte(payload)})
			synctest.Wait()
			return c
		}
		for i := range 7 {
			sendTo("acme", fmt.Sprint(i), picture)
		}
		begun := time.Now()
		sendTo("bolt", "other", picture).ExpectMessage("other", picture)
		sendTo("acme", "small", "x").ExpectMessage("small", "x")
		require.Zero(t, time.Since(begun))
		sendTo("acme", "large", picture).ExpectMessage("large", picture)
		require.NotZero(t, w.closed(packet.ServerBusy.String()))
	})
}

func TestTheLargestHolderGivesWayToAnotherAccount(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.connect(packet.V5, "").Subscribe("a", 0)
		w.write(batch.Record{Key: []byte("a"), Value: []byte(picture)})
		time.Sleep(time.Minute)
		require.Zero(t, w.closed(packet.ServerBusy.String()), "nobody needs its memory")

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		pool, other := w.server.cfg.Budgets().MQTTDeliveries, budget.Holder{Account: "other"}
		require.NoError(t, pool.Acquire(ctx, other, poolBytes))
		pool.Release(other, poolBytes)
	})
}

func TestAPingFollowsRequestsThatAreNotHeldBack(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.connect(packet.V5, "")
		c.Send(packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: []byte("a")}}}, packet.Packet{Type: packet.PingReq})
		c.Expect(packet.SubAck, packet.Success)
		c.Expect(packet.PingResp, packet.Success)
	})
}

// The Paho client for Java closes a connection of version 3.1.1 on a PINGRESP that it has not asked for.
func TestAThrottledClientOfVersion3GetsOneAnswerForEachPing(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		const keepAlive = 10 * time.Second
		w.limit(wire.Quota{BytesPerSecond: 1000})
		c := w.dial(packet.V311)
		c.Connect(packet.Login{Clean: true, KeepAlive: 10, UserName: []byte("slow"), Password: []byte("slow")})
		var sent []byte
		large, ping := message("a", picture, 0), packet.Packet{Type: packet.PingReq}
		for _, p := range []packet.Packet{large, large, large, large, ping, ping, message("a", "last", 1)} {
			sent = p.Append(sent, packet.V311)
		}
		go c.Write(sent)
		for range 2 {
			begun := time.Now()
			c.Expect(packet.PingResp, packet.Success)
			require.WithinRange(t, time.Now(), begun.Add(keepAlive), begun.Add(keepAlive*5/4))
		}
		w.limit(wire.Quota{})
		c.Expect(packet.PubAck, packet.Success)
		c.Ping()
	})
}

func TestAThrottledClientLosesNothingByDisconnecting(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.limit(wire.Quota{RecordsPerSecond: 1})
		c := w.dial(packet.V5)
		c.Connect(packet.Login{Password: []byte("slow")})
		for range 400 {
			c.Send(message("a", "x", 0))
		}
		c.Send(packet.Packet{Type: packet.Disconnect})
		c.ExpectEnd(packet.Success)
		time.Sleep(7 * time.Minute)
		require.Len(t, w.records(w.log), 400)
	})
}

func TestSubscriptionsTakeOnlyAShareOfTheMemory(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		subscribe := func(c *mqtttest.Client, count int) []packet.Code {
			p := packet.Packet{Type: packet.Subscribe, ID: 1}
			for i := range count {
				p.Filters = append(p.Filters, packet.Filter{Text: fmt.Append(nil, i, picture[:900]), RetainHandling: 2})
			}
			c.Send(p)
			return c.Next().Codes
		}
		require.Contains(t, subscribe(w.connect(packet.V5, ""), 1000), packet.QuotaExceeded)
		require.Equal(t, make([]packet.Code, 100), subscribe(w.connect(packet.V5, ""), 100))
	})
}

func TestAMessageAgesWhileItWaitsInTheBroker(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c, resume := w.connect(packet.V5, ""), w.readings.Stall()
		upload(c, "meters/1/reading", 2)
		p, expiry := message("news", "", 0), time.Now().Add(time.Minute)
		p.Properties = packet.Properties{number(packet.MessageExpiry, 60)}
		c.Send(p)
		time.Sleep(5 * time.Second)
		require.Empty(t, w.records(w.log))
		resume()
		time.Sleep(time.Second)
		require.Equal(t, expiry.UnixMilli(), attr.Parse(w.records(w.log)[0].Headers).ExpiresAt)
	})
}
