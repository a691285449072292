package world

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline/trunkline/broker/sim/model"
)

// orderRefusal returns the event of an error which says that added partitions rule out an order, or else nil. Kafka's
// answer has only a code.
func (c *call) orderRefusal(group string, err error) *model.Event {
	if err == nil || !strings.Contains(err.Error(), "cannot keep the order") && !isAny(err, kerr.InvalidConfig) {
		return nil
	}
	noteCode(err)
	return c.begin(model.Event{Kind: model.Unordered, Target: c.topic.Name, Group: group})
}

// unlessOrderRefused returns nil for such an error, after which the step gives up.
func (c *call) unlessOrderRefused(group string, err error) error {
	e := c.orderRefusal(group, err)
	if e == nil {
		return err
	}
	c.update(func() { e.To = e.From })
	return nil
}

// openQueue calls open with the topic's order. If that is refused, it does what the error advises, and goes on without.
func (c *call) openQueue(group string, open func(ordered bool) error) error {
	err := open(c.topic.Ordered)
	if c.orderRefusal(group, err) != nil {
		return open(false)
	}
	c.update(func() {
		for _, e := range c.history.Events {
			if err == nil && e.Kind == model.Unordered && e.Target == c.topic.Name && e.Group == group {
				e.To = min(e.To, c.now())
			}
		}
	})
	return err
}
