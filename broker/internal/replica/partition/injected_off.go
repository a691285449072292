//go:build !faults

package partition

// injectedBug is where builds with the tag faults break a promise.
type injectedBug struct{}

func (injectedBug) acks(*Partition, *epochPipeline, pendingProposal) bool { return false }
