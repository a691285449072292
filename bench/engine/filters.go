package engine

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/bench/driver"
)

// subscribersAtOnce is how many filtered subscribers connect at the same time.
const subscribersAtOnce = 16

// recipient returns the number of the filtered subscriber that a message is for, which is also the index of its key. The
// producers take turns, so every subscriber gets the same share.
func (r *run) recipient(producer uint32, seq uint64) int {
	return int((seq*uint64(r.w.ProducersPerTopic) + uint64(producer)) % uint64(r.w.ConsumerPerSubscription))
}

// openFiltered connects the subscribers that each filter for their own key. Together they must receive every message once,
// so the ledger treats them as one subscription.
func (r *run) openFiltered(ctx context.Context) error {
	r.opts.Log("connect %d filtered subscribers", r.w.ConsumerPerSubscription)
	opened := make([]*consumer, r.w.ConsumerPerSubscription)
	err := eachOf(ctx, len(opened), subscribersAtOnce, func(ctx context.Context, id int) (err error) {
		c := &consumer{run: r, id: id, shard: r.meter.deliver.of(id), next: make([]uint64, len(r.producers))}
		c.driver, err = r.sys.Consumer(ctx, driver.ConsumerOptions{
			Topic: r.topics[0], ID: id, Key: r.keys[id], Deliver: c.deliver,
			Failed: func(err error) { r.notes.fail("subscriber %d gave up: %v", id, err) },
		})
		if err != nil {
			return fmt.Errorf("open subscriber %d: %w", id, err)
		}
		opened[id] = c
		return nil
	})
	for _, c := range opened {
		if c != nil {
			r.consumers = append(r.consumers, c)
		}
	}
	return err
}

// checkFiltered checks a message that a filtered subscriber received; first says that nobody had received it before.
func (c *consumer) checkFiltered(h header, first bool) {
	switch r := c.run; {
	case r.recipient(h.producer, h.seq) != c.id:
		r.notes.fail("a subscriber received a message that its filter does not match")
	case first && h.seq < c.next[h.producer]:
		r.reordered.Add(1)
	default:
		c.next[h.producer] = max(c.next[h.producer], h.seq+1)
	}
}
