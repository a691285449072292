package native

import (
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// parked lists the keys of a shared subscription whose messages wait.
func (c *conn) parked(r *wire.ListParked) (*wire.ParkedKeys, error) {
	p, err := c.srv.cfg.Find(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err != nil {
		return nil, err
	}
	if _, _, leads := p.Leading(); !leads {
		return nil, protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")
	}
	q, shared := p.Queue(r.Subscription)
	if !shared {
		return nil, protocol.Errorf(protocol.CodeNotFound, "the partition has no shared subscription %.64q", r.Subscription)
	}
	var keys []string
	_, parked := q.ParkedKeys()
	for k := range parked {
		if k > r.After {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	out := &wire.ParkedKeys{More: len(keys) > wire.MaxParkedKeys}
	now := c.srv.cfg.Now().UnixMilli()
	for _, k := range keys[:min(len(keys), wire.MaxParkedKeys)] {
		key := wire.ParkedKey{Key: k}
		if until, _ := q.Parked(k); until != 0 {
			key.LeftMillis = uint64(max(1, until-now))
		}
		out.Keys = append(out.Keys, key)
	}
	return out, nil
}
