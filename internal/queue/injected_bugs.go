//go:build !faults

package queue

import "github.com/trunkline/trunkline/protocol"

// plantedTwice and plantedAfresh are where builds with the tag faults break a promise.
func (*queue) plantedTwice([]handed) {}

func plantedAfresh(sent, _ protocol.Sequence) protocol.Sequence { return sent }
