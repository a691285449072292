package devices

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// requireAnomalies compares the kinds of the anomalies that one check has found.
func requireAnomalies(t *testing.T, c *checker, check string, want ...string) {
	t.Helper()
	var kinds []string
	for _, example := range c.results()[check].Examples {
		kind, _, _ := strings.Cut(example, ":")
		kinds = append(kinds, kind)
	}
	require.Equal(t, want, kinds)
	require.Equal(t, len(want) > 0, c.anomaly() != nil)
}

func TestDeliveries(t *testing.T) {
	for name, h := range map[string]struct {
		published, subscribed, delivered byte // levels of QoS
		payloads                         string
		anomalies                        []string
		complete                         bool
	}{
		"in order":               {2, 2, 2, "1 2 3", nil, true},
		"unacknowledged arrives": {2, 2, 2, "1 2 3 4", nil, true},
		"QoS 1 is repeated":      {1, 2, 1, "1 2 1 2 3 2", nil, true},
		"downgraded is repeated": {2, 1, 1, "1 2 3 3", nil, true},
		"QoS 2 is repeated":      {2, 2, 2, "1 2 3 2", []string{"duplicate"}, true},
		"lost in the middle":     {1, 1, 1, "1 3", []string{"gap"}, true},
		"lost at the start":      {1, 1, 1, "2 3", []string{"gap"}, true},
		"lost at the end":        {1, 1, 1, "1 2", nil, false},
		"reordered":              {2, 2, 2, "1 3 2", []string{"gap", "reordered"}, true},
		"never sent":             {1, 1, 1, "1 2 3 5 x", []string{"unexpected message", "unexpected message"}, true},
		"downgraded wrongly":     {2, 2, 1, "1", []string{"wrong QoS"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			topics := []*topic{{name: "a", qos: h.published, sent: 4, acked: 3}}
			c, r := newChecker(topics), newReceiver("session", checkDeliveries, subscription{qos: h.subscribed, topics: topics})
			for payload := range strings.FieldsSeq(h.payloads) {
				c.received(r, "a", []byte(payload), h.delivered)
			}
			requireAnomalies(t, c, checkDeliveries, h.anomalies...)
			require.Equal(t, h.complete, c.behind(c.mark(), nil, r) == nil)
			require.ErrorContains(t, c.behind(c.mark(), topics, r), "message 4 of a is not acknowledged")
		})
	}
}

func TestLogMayRepeatOnlyQoS1(t *testing.T) {
	c := newChecker([]*topic{{name: "a", qos: 1, sent: 1}, {name: "b", qos: 2, sent: 1}})
	for range 2 {
		c.received(c.log, "a", []byte("1"), 1)
		c.received(c.log, "b", []byte("1"), 2)
	}
	c.received(c.log, "c", []byte("1"), 1)
	requireAnomalies(t, c, checkLog, "duplicate", "unexpected message")
}

func TestSessionMustBePresentOnceItHasSubscribed(t *testing.T) {
	c := newChecker(nil)
	c.accepted(c.connecting("d"), false, false)
	c.accepted(c.connecting("d"), true, true)
	requireAnomalies(t, c, checkSessions)
	c.accepted(c.connecting("d"), true, false)
	requireAnomalies(t, c, checkSessions, "lost session")
}

func TestRetainedMessages(t *testing.T) {
	for name, h := range map[string]struct {
		payloads  map[string]string
		anomalies []string
	}{
		"acknowledged": {map[string]string{"kept": "2"}, nil},
		"later":        {map[string]string{"kept": "3", "new": "1"}, nil},
		"earlier":      {map[string]string{"kept": "1"}, []string{"stale"}},
		"none":         {nil, []string{"missing"}},
		"never sent":   {map[string]string{"kept": "4"}, []string{"unexpected message"}},
		"not retained": {map[string]string{"kept": "2", "plain": "1"}, []string{"unexpected message"}},
	} {
		t.Run(name, func(t *testing.T) {
			kept := &topic{name: "kept", retained: true, sent: 2, acked: 2}
			c := newChecker([]*topic{kept, {name: "new", retained: true, sent: 1}, {name: "plain", sent: 1, acked: 1}})
			before := c.mark()
			c.acknowledged(kept, c.publish(kept))
			c.retained(before, h.payloads)
			requireAnomalies(t, c, checkRetained, h.anomalies...)
		})
	}
}

func TestWills(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	for name, h := range map[string]struct {
		accepted   bool
		disconnect period
		wills      int
		anomalies  []string
	}{
		"vanished":                    {true, period{}, 1, nil},
		"vanished without a will":     {true, period{}, 0, []string{"missing will"}},
		"vanished with two wills":     {true, period{}, 2, []string{"duplicate"}},
		"unanswered":                  {false, period{}, 0, nil},
		"unanswered with a will":      {false, period{}, 1, nil},
		"clean":                       {true, period{at(10), at(11)}, 0, nil},
		"clean long before a fault":   {true, period{at(10), at(11)}, 1, []string{"false will"}},
		"clean just before a fault":   {true, period{at(18), at(19)}, 1, nil},
		"clean during a fault":        {true, period{at(22), at(23)}, 1, nil},
		"clean after a fault":         {true, period{at(31), at(32)}, 1, []string{"false will"}},
		"clean during the last fault": {true, period{at(50), at(51)}, 1, nil},
		"clean but never closed":      {true, period{from: at(10)}, 1, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c := newChecker(nil)
			c.faultBegins(at(20))
			c.faultBegins(at(28))
			c.faultEnds(at(30))
			c.faultBegins(at(40))
			index := c.connecting("d")
			if h.accepted {
				c.accepted(index, false, false)
			}
			c.disconnected(index, h.disconnect)
			for range h.wills {
				c.will("d", []byte(strconv.Itoa(index)))
			}
			require.Equal(t, name == "vanished without a will", c.willsDue())
			c.checkWills()
			requireAnomalies(t, c, checkWills, h.anomalies...)
		})
	}
}
