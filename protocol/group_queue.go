package protocol

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

const (
	groupQueueMark   = "-mqtt-"
	groupQueueDigits = 12
)

// NewGroupQueue returns a name for the queue of an MQTT shared subscription: the name of its group, as far as a name
// can spell it, and a random suffix. The suffix has no dot, so the group and its queue have the same owner.
func NewGroupQueue(group string) string {
	name := strings.Map(func(r rune) rune {
		if ValidName("a" + string(r)) {
			return r
		}
		return '_'
	}, group)
	name = name[:min(len(name), MaxNameBytes-len(groupQueueMark)-groupQueueDigits)]
	return fmt.Sprintf("%s%s%0*x", name, groupQueueMark, groupQueueDigits, rand.Uint64N(1<<(4*groupQueueDigits)))
}

// IsGroupQueue reports whether a subscription has a name such as [NewGroupQueue] returns. The brokers create and delete
// those queues as MQTT clients come and go.
func IsGroupQueue(subscription string) bool {
	n := len(subscription) - groupQueueDigits
	return n > 0 && strings.HasSuffix(subscription[:n], groupQueueMark) && strings.Trim(subscription[n:], "0123456789abcdef") == ""
}

// IsWorkQueue reports whether a shared subscription runs jobs, unlike those of MQTT groups and [ResendSubscription].
func IsWorkQueue(subscription string) bool {
	return subscription != ResendSubscription && !IsGroupQueue(subscription)
}
