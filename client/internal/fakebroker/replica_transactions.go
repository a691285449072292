package fakebroker

import "github.com/trunkline/trunkline/protocol"

// End implements consume.Partition.
func (r replica) End() protocol.Offset {
	defer r.lock()()
	return r.p.st.Next
}

// Transactional implements queue.Partition.
func (r replica) Transactional() bool {
	defer r.lock()()
	return r.p.st.UsesTransactions()
}

// JobAcks implements queue.Partition.
func (r replica) JobAcks(subscription string) map[protocol.Offset]bool {
	defer r.lock()()
	return r.p.st.JobAcks(subscription)
}
