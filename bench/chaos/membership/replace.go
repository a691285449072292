package membership

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// replacing wipes the data directory of a broker and does what an operator has to do then.
//
//	SIGKILL, wiped -> start: refused, with the command -> another broker joins -> the lost one leaves (`broker replace`) -> retired
//	-> start: refused, as retired -> directory removed -> even
//
// That the new broker counts nowhere before it has caught up is what arrivals judge. Counts, each behind its name: wiped,
// refused, joined, replaced, replace_ms (the longest, from the join on), and those of operation.
type replacing struct{ operation }

var replaceKind = fault.Kind{Name: "replace", Traits: fault.Members | fault.LosesDisk, New: func(s *fault.Stage) fault.Fault {
	r := &replacing{}
	r.operation = newOperation(s, "replace", r.replace)
	return r
}}

func (r *replacing) replace(ctx context.Context) error {
	lost := r.victim()
	if err := r.Cluster.Kill(ctx, lost); err != nil {
		return err
	}
	if err := os.RemoveAll(fault.Data(r.Cluster.Dir(), lost)); err != nil {
		return err
	}
	r.Count("wiped", 1)
	if err := r.refuses(ctx, lost, regexp.MustCompile(fmt.Sprintf("trunkline broker replace %d --with", lost))); err != nil {
		return err
	}
	begun := time.Now()
	if err := r.join(ctx); err != nil {
		return err
	}
	if err := r.Restate(ctx, lost, protocol.BrokerLeaving); err != nil {
		return err
	}
	if err := r.retired(ctx, lost); err != nil {
		return err
	}
	r.Most("replace_ms", time.Since(begun).Milliseconds())
	if err := r.refuses(ctx, lost, regexp.MustCompile("was retired")); err != nil {
		return err
	}
	if err := r.removed(lost); err != nil {
		return err
	}
	r.Count("replaced", 1)
	return r.even(ctx)
}

// victim chooses any broker except the last founder. Without its data, a founder knows only the other founders, so no
// broker could tell the last one that it was retired.
func (r *replacing) victim() int {
	all := r.Cluster.Brokers()
	if joined := xslices.Filter(all, func(b localcluster.Broker) bool { return b.Joined }); len(joined) == len(all)-1 {
		all = joined
	}
	return all[r.random.IntN(len(all))].ID
}

// refuses starts a broker that must end by itself and say why.
func (r *replacing) refuses(ctx context.Context, id int, why *regexp.Regexp) error {
	said, err := fault.RefusedStart(ctx, r.Cluster, id)
	if err != nil {
		r.Violation("%v", err)
		return err
	}
	if !why.MatchString(said) {
		r.Violation("broker %d refused to start and did not say %q but %s", id, why, strings.TrimSpace(said))
	}
	r.Count("refused", 1)
	return nil
}
