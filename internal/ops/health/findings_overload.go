package health

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// sustainedOverload is how long an overload must last to be more than a burst, which needs no operator.
const sustainedOverload = 10 * time.Second

// overloadCauses explains each cause, and names what relieves it.
var overloadCauses = map[string]struct{ why, remedy string }{
	wire.CauseQueue:     {"appends wait for their partitions", "Check the followers and the network, or spread the load over more partitions and brokers."},
	wire.CauseMemory:    {"its memory for publishes is used up", "Give it more memory if it has less than 5 GiB, or add brokers."},
	wire.CauseDisk:      {"its disk is saturated", "Give it a faster disk, or add brokers."},
	wire.CauseProcessor: {"its processors are saturated", "Give it more processors, or add brokers."},
	wire.CauseReader:    {"a reader is catching up", "This ends when the reader has caught up; `trunkline subscription list` shows its lag."},
	wire.CauseReplica:   {"a replica is catching up", "This ends when the replica has caught up; `trunkline cluster plan` shows the moves."},
}

// Pacing reports whether a broker slows publishers only so that a reader or replica catches up. That ends by itself.
func Pacing(cause string) bool { return cause == wire.CauseReader || cause == wire.CauseReplica }

// overloaded finds the brokers that hold publishers back. The finding is critical if that reaches a class more urgent
// than the default, which a publisher has chosen so that it gets through.
func (c *Snapshot) overloaded() []Finding {
	var found []Finding
	for _, b := range c.responding() {
		o := b.Overload
		if o == nil {
			continue
		}
		severity, code := Warning, "broker_overloaded"
		switch {
		case Pacing(o.Cause):
			severity, code = Info, "publishers_paced"
		case o.Duration < sustainedOverload:
			severity = Info
		case o.Class < attr.DefaultPriority:
			severity = Critical
		}
		text := DescribeOverload(b.ID, o)
		held := xslices.Map(o.HeldBack, func(h client.HeldBack) string { return fmt.Sprintf("%s in class %d", AccountName(h.Account), h.Class) })
		if len(held) > 0 {
			const most = 5
			text += " Held back the longest: " + strings.Join(held[:min(len(held), most)], ", ")
			if left := o.HeldBackTotal - most; left > 0 {
				text += fmt.Sprintf(" and %d more", left)
			}
			text += "."
		}
		if o.HeldBackTotal > len(held) { // the members of a truncated list change, and each change would notify again
			held = nil
		}
		toDo := cmp.Or(overloadCauses[o.Cause].remedy, "Add brokers.") +
			" To choose who waits, give bulk publishers a less urgent class with `trunkline access priority`."
		found = append(found, brokerFinding(b.ID, severity, code, text, toDo).causedBy([]protocol.BrokerID{b.ID}).affecting(held))
	}
	return found
}

// DescribeOverload says why a broker is overloaded, and which classes it reduces.
func DescribeOverload(id protocol.BrokerID, o *client.OverloadStatus) string {
	why := cmp.Or(overloadCauses[o.Cause].why, fmt.Sprintf("it lacks the resource %q", o.Cause))
	if Pacing(o.Cause) {
		return fmt.Sprintf("Broker %d paces the publishers of some partitions, because %s. The most urgent class that waits is %d.", id, why, o.Class)
	}
	effect := fmt.Sprintf("is reduced by %d%%", o.ReducePercent)
	if o.ReducePercent == 0 {
		effect = "is slowed by back-pressure"
	}
	if o.Class < attr.LeastPriority {
		effect += ", and less urgent classes get only a trickle"
	}
	return fmt.Sprintf("Broker %d has been overloaded for %v, because %s. Class %d %s.", id, o.Duration.Round(time.Second), why, o.Class, effect)
}

// AccountName returns the name under which an account is shown.
func AccountName(account string) string { return cmp.Or(account, "(no account)") }

// OverloadReport is the JSON form of a [client.OverloadStatus] in the tool and the console.
type OverloadReport struct {
	Cause         string           `json:"cause"`
	DurationMS    int64            `json:"duration_ms"`
	Class         uint8            `json:"class"`
	ReducePercent uint8            `json:"reduce_percent"`
	DelayMS       float64          `json:"delay_ms"`
	HeldBack      []HeldBackReport `json:"held_back"`
	HeldBackTotal int              `json:"held_back_total"`
}

// HeldBackReport is the JSON form of a [client.HeldBack].
type HeldBackReport struct {
	Account string `json:"account"`
	Class   uint8  `json:"class"`
	Bytes   uint64 `json:"bytes"`
	WaitMS  int64  `json:"wait_ms"`
}

// ReportOverload converts a status. It returns nil for a broker that is not overloaded.
func ReportOverload(o *client.OverloadStatus) *OverloadReport {
	if o == nil {
		return nil
	}
	r := &OverloadReport{
		Cause: o.Cause, DurationMS: o.Duration.Milliseconds(), Class: o.Class, ReducePercent: o.ReducePercent,
		DelayMS: float64(o.Delay) / float64(time.Millisecond), HeldBack: []HeldBackReport{}, HeldBackTotal: o.HeldBackTotal,
	}
	for _, h := range o.HeldBack {
		r.HeldBack = append(r.HeldBack, HeldBackReport{h.Account, h.Class, h.Bytes, h.Wait.Milliseconds()})
	}
	return r
}
