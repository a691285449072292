package model

import (
	"slices"
	"time"
)

// keptOutcomes is how long brokers keep the outcomes of jobs.
const keptOutcomes = 24 * time.Hour

// Trace is what the brokers have said about the messages with a key.
type Trace struct {
	Span
	Topic, Key string
	Final      bool                // it follows the last reading of receipts and dead letters
	Jobs       map[Place]TracedJob // those that have ended in Work
}

// TracedJob is how a job has ended.
type TracedJob struct {
	Outcome   string
	Continues bool // the trace names its dead letter or its forward
}

// checkTraces checks that the last trace of a job's key agrees with its receipt and leads to its dead letter, even if its
// record is removed. It returns the outcomes that any trace has named, which must be as true as those of receipts.
func (t *topicChecker) checkTraces(m *Message, at Place) (named []string) {
	for _, trace := range t.Traces {
		if trace.Topic != t.Name || trace.Key != m.Key || trace.From < t.born {
			continue
		}
		life := Span{m.From, trace.To}
		job, ended := trace.Jobs[at]
		if job.Outcome == "forwarded" {
			job.Outcome = string(Done)
		}
		if ended && !t.allow(LostTail, t.InDoubt(life)) {
			named = append(named, job.Outcome)
		}
		letters := t.reports(t.History.DeadLetters, at)
		reported := outcomes(slices.Concat(t.reports(t.Receipts, at), letters))
		if !trace.Final || len(reported) == 0 || t.coldStartError(life) >= keptOutcomes {
			continue
		}
		differs := !slices.Contains(reported, job.Outcome)
		switch {
		case !differs && (len(letters) == 0 || job.Continues):
		case t.allow(LostTail, t.InDoubt(life)), t.allow(seek, t.wasMoved(m, Work, Replayed, Unsubscribed)):
		case differs:
			t.report("trace-differs", "%v is reported as %v, but its trace says %q", m, reported, job.Outcome)
		default:
			t.report("trace-ends", "the trace of %v does not lead to its dead letter", m)
		}
	}
	return named
}
