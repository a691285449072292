package plan

import "slices"

// Shrink returns a smaller plan for which fails still holds. It removes ever smaller runs of steps, and then the optional
// arguments. To stop it early, let fails return false from then on.
func Shrink(p Plan, fails func(Plan) bool) Plan {
	attempt := func(smaller Plan) bool {
		if !smaller.valid() || !fails(smaller) {
			return false
		}
		p = smaller
		return true
	}
	for size := len(p) / 2; size > 0; size = min(size/2, len(p)/2) {
		// Later steps go first, because the failure has often happened before them. Step 0 is the cluster.
		for end := len(p); end > 1; end = max(1, end-size) {
			if smaller := p.without(max(1, end-size), end); len(smaller) < len(p) {
				attempt(smaller)
			}
		}
	}
	for i := len(p) - 1; i >= 0; i-- {
		if i > 0 && attempt(slices.Delete(slices.Clone(p), i, i+1)) {
			continue
		}
		params, _ := paramsOf(p[i].Verb)
		for _, arg := range p[i].Args {
			if name := nameOf(arg); params[name].optional {
				attempt(slices.Replace(slices.Clone(p), i, i+1, p[i].without(name)))
			}
		}
	}
	return p
}

// without returns a copy of the plan that lacks a run of steps, except for those that create topics.
func (p Plan) without(from, to int) Plan {
	kept := slices.DeleteFunc(slices.Clone(p[from:to]), func(s Step) bool { return s.Verb != "create" })
	return slices.Concat(p[:from], kept, p[to:])
}

func (p Plan) valid() bool {
	for i, s := range p {
		if p[:i].admits(s) != nil {
			return false
		}
	}
	return true
}
