package sim

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
)

// repetitions is how often a plan is run to learn how often its failure recurs. Go's scheduler, its maps and the random
// numbers of the brokers make each run different.
const repetitions = 10

// recurrence returns how many of some runs show a failure, and an example of it.
func (r runner) recurrence(p plan.Plan, name string, runs int) (count int, example model.Violation, err error) {
	for range runs {
		res, err := r.run(p)
		if err != nil {
			return 0, example, err
		}
		if v, ok := res.shows(name); ok {
			count, example = count+1, v
		}
	}
	return count, example, nil
}

// recurs reports whether one of some runs shows a failure.
func (r runner) recurs(p plan.Plan, name string, runs int) (bool, error) {
	for range runs {
		if count, _, err := r.recurrence(p, name, 1); count > 0 || err != nil {
			return count > 0, err
		}
	}
	return false, nil
}

// shrink returns a short plan that shows a failure, with a comment that describes it. It stops shrinking at a deadline.
func (r runner) shrink(p plan.Plan, name string, deadline time.Time) (text string, err error) {
	const sample = 4
	count, _, err := r.recurrence(p, name, sample)
	runs := 1 + sample - count // A rare failure needs more runs before a step can be called necessary.
	p = plan.Shrink(p, func(smaller plan.Plan) (fails bool) {
		if err == nil && time.Now().Before(deadline) {
			fails, err = r.recurs(smaller, name, runs)
		}
		return fails
	})
	if err != nil {
		return "", err
	}
	count, example, err := r.recurrence(p, name, repetitions)
	if count == 0 {
		example.Rule = name
	}
	return fmt.Sprintf("# %s\n# It recurred in %d of %d runs.\n%v", example, count, repetitions, p), err
}
