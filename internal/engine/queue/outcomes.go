package queue

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// jobRun is what the history tells of a job from its first attempt to its outcome.
type jobRun struct {
	end     history.Event // its Kind is 0 if the job has not ended
	failure string        // the reason of the outcome, or else of the last attempt that has failed
	next    attr.Position // of its dead letter or its forward
}

func (r jobRun) ended() bool { return r.end.Kind != 0 }

// jobHistory has the runs of a message in one subscription, oldest first. Each replay adds one.
type jobHistory []jobRun

func (h jobHistory) latest() jobRun {
	if len(h) == 0 {
		return jobRun{}
	}
	return h[len(h)-1]
}

func (h jobHistory) add(e history.Event) jobHistory {
	if len(h) == 0 || h.latest().ended() && e.Kind != history.Copied {
		h = append(h, jobRun{})
	}
	r := &h[len(h)-1]
	switch {
	case e.Kind == history.Copied:
		r.next = e.To
	case e.Kind.Ends():
		r.end = e
	}
	r.failure = cmp.Or(e.Reason, r.failure)
	return h
}

// describeEnd gives a status that has its subscription the outcome of a run that has ended.
func (r jobRun) describeEnd(s *wire.MessageStatus) {
	outcome := state.Outcome(r.end.Kind)
	if outcome == state.Done && s.Subscription == protocol.ResendSubscription { // Only a forward resends a dead letter.
		outcome = state.Discarded
	}
	s.State, s.Outcome, s.EndedAt, s.Attempts, s.Reason = wire.MessageFinished, outcome.String(), uint64(r.end.At), r.end.Attempts, r.failure
	switch {
	case r.end.Kind == history.Forwarded:
		s.Outcome = wire.OutcomeForwarded
	case outcome == state.Cancelled:
		s.State = wire.MessageCancelled
	}
}

// describeWait gives the status of an unfinished job the reason of its last failure.
func (h jobHistory) describeWait(s *wire.MessageStatus) {
	if last := h.latest(); !last.ended() && s.Attempts > 0 { // Without attempts, it has failed in a deleted subscription.
		s.Reason = last.failure
	}
}

// readHistories returns the histories of messages by their offsets and subscriptions.
func readHistories(p Partition, offsets []protocol.Offset) (map[protocol.Offset]map[string]jobHistory, error) {
	all := map[protocol.Offset]map[string]jobHistory{}
	if len(offsets) == 0 {
		return all, nil
	}
	return all, p.SearchHistory(&history.Query{Offsets: offsets}, func(subscription string, e history.Event) bool {
		if all[e.Offset] == nil {
			all[e.Offset] = map[string]jobHistory{}
		}
		all[e.Offset][subscription] = all[e.Offset][subscription].add(e)
		return true
	})
}

// addOutcomes completes the statuses of a look-up, which are in the order of their offsets. If anyMessage is set, the
// caller also gets the outcomes of removed records, whose publishers are not known.
func addOutcomes(p Partition, statuses []wire.MessageStatus, anyMessage bool) error {
	visible := func(s *wire.MessageStatus) bool {
		return s.Code == 0 || anyMessage && s.Code == protocol.CodeMessageNotFound
	}
	var offsets []protocol.Offset
	for _, s := range statuses {
		if visible(&s) && (s.Attempts > 0 || !s.State.Pending()) {
			offsets = append(offsets, s.Offset)
		}
	}
	histories, err := readHistories(p, slices.Compact(offsets))
	for n := range statuses {
		s := &statuses[n]
		switch h := histories[s.Offset][s.Subscription]; {
		case !visible(s):
		case s.State.Pending():
			h.describeWait(s)
		case h.latest().ended():
			s.Code, s.Message = 0, ""
			h.latest().describeEnd(s)
		}
	}
	return err
}
