package client

import "time"

// Blocked returns how many callers wait for room in the buffer of a partition.
func (p *Producer) Blocked(partition int) int {
	l := (*p.lanes.Load())[partition]
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue)
}

// SetDeliveryTimeout changes what WithDeliveryTimeout has set, for a producer of one partition.
func (p *Producer) SetDeliveryTimeout(d time.Duration) {
	l := (*p.lanes.Load())[0]
	l.mu.Lock()
	defer l.mu.Unlock()
	p.cfg.deliveryTimeout = d
	l.armOverdue()
}
