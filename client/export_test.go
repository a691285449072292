package client

// Blocked returns how many callers wait for room in the buffer of a partition.
func (p *Producer) Blocked(partition int) int {
	l := (*p.lanes.Load())[partition]
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue)
}
