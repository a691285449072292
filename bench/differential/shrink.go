package differential

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Shrink removes steps, arguments and elements of lists for as long as the sequence still fails. The function fails
// returns the number of steps up to and including the failing one, or 0.
func Shrink(seq Sequence, fails func(Sequence) int) Sequence {
	try := func(candidate Sequence) bool {
		n := fails(candidate)
		if n > 0 {
			seq = candidate[:n]
		}
		return n > 0
	}
	removeSteps := func(size int) {
		for end := len(seq) - 1; end > 0; end = min(end-size, len(seq)-1) { // the last step shows the failure
			try(slices.Delete(slices.Clone(seq), max(end-size, 0), end))
		}
	}
	for _, word := range subjects(seq) { // most steps have nothing to do with the failure, and go in a few attempts
		last := len(seq) - 1
		if rest := slices.DeleteFunc(slices.Clone(seq[:last]), func(s Step) bool { return slices.Contains(s, word) }); len(rest) < last {
			try(append(rest, seq[last]))
		}
	}
	for size := max(len(seq)/4, 1); size > 0; size /= 2 {
		removeSteps(size)
	}
	for i := 0; i < len(seq); i++ {
		for progress := true; progress && i < len(seq); {
			progress = slices.ContainsFunc(simpler(seq[i]), func(step Step) bool {
				return try(slices.Replace(slices.Clone(seq), i, i+1, step))
			})
		}
	}
	removeSteps(1)
	return seq
}

// subjects returns the words that several steps share, the most frequent first.
func subjects(seq Sequence) []string {
	const most = 16
	count := map[string]int{}
	for _, word := range slices.Concat(seq...) {
		count[word]++
	}
	maps.DeleteFunc(count, func(_ string, n int) bool { return n < 3 })
	words := slices.SortedFunc(maps.Keys(count), func(a, b string) int { return cmp.Or(count[b]-count[a], cmp.Compare(a, b)) })
	return words[:min(len(words), most)]
}

// simpler returns the variants of a step that lack all arguments, one argument, or one element of a list.
func simpler(step Step) (variants []Step) {
	if len(step) > 2 {
		variants = append(variants, step[:1])
	}
	for i := len(step) - 1; i > 0; i-- {
		variants = append(variants, slices.Delete(slices.Clone(step), i, i+1))
	}
	for i, word := range step {
		name, value, _ := strings.Cut(word, "=")
		elements := strings.Split(value, ",")
		for j := 0; j < len(elements) && len(elements) > 1; j++ {
			shorter := name + "=" + strings.Join(slices.Delete(slices.Clone(elements), j, j+1), ",")
			variants = append(variants, slices.Replace(slices.Clone(step), i, i+1, shorter))
		}
	}
	return variants
}
