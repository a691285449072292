package queue

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/feed/feedtest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestWritesNeedRightAndQuotaUnderAnyLeader(t *testing.T) {
	testPermit(t, nil, wire.VerdictForward, "next/0/ann")
	testPermit(t, &wire.Policy{DeadLetterTo: "next", Author: "ann"}, wire.VerdictReject, "next/0/bob")
}

func testPermit(t *testing.T, policy *wire.Policy, verdict wire.Verdict, said string) {
	synctest.Test(t, func(t *testing.T) {
		var granted atomic.Bool
		p := &post{topics: map[string]*feedtest.Partition{"next": feedtest.New()}}
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Courier = p
			cfg.Authorize = func(identity, _ string) (Permit, error) {
				if identity != "ann" || !granted.Load() {
					return Permit{}, protocol.ErrForbidden
				}
				return Permit{Records: 1, Charge: func(int, int) time.Duration { return time.Minute }}, nil
			}
		})
		c.publish(0, text("", "a"), text("", "b"))
		w := c.worker(2, policy)
		w.say(verdict, wire.NoMillis, said, w.next(2)...)
		c.elect()
		time.Sleep(time.Minute)
		o, _ := c.m.Outlook(protocol.TopicPartition{Topic: topic}, "work")
		require.NotEmpty(t, o.Refused)
		require.Empty(t, p.letters(t, "next"))
		granted.Store(true)
		time.Sleep(90 * time.Second)
		require.Len(t, p.letters(t, "next"), 1)
		time.Sleep(time.Minute)
		require.Len(t, p.letters(t, "next"), 2)
	})
}
