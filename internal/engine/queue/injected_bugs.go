//go:build !faults

package queue

import "github.com/trunkline/trunkline/protocol"

// injectDoubleLease and injectNewSequence are where builds with the tag faults break a promise.
func (*queue) injectDoubleLease([]pendingDelivery) {}

func injectNewSequence(sent, _ protocol.Sequence) protocol.Sequence { return sent }
