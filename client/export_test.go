package client

import "time"

// Blocked returns how many callers wait for room in the buffer of a partition.
func (p *Producer) Blocked(partition int) int {
	l := (*p.partitions.Load())[partition]
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiters)
}

// SetDeliveryTimeout changes what WithDeliveryTimeout has set, for a producer of one partition.
func (p *Producer) SetDeliveryTimeout(d time.Duration) {
	l := (*p.partitions.Load())[0]
	l.mu.Lock()
	defer l.mu.Unlock()
	p.cfg.deliveryTimeout = d
	l.armDeliveryTimer()
}
