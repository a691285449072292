// Package spelling helps to recognise mistyped names.
package spelling

// Distance returns how many letters must be added, removed, replaced or swapped with a neighbour to turn a into b.
func Distance(a, b string) int {
	var before, last []int
	next := make([]int, len(b)+1)
	for j := range next {
		next[j] = j
	}
	for i := 1; i <= len(a); i++ {
		before, last, next = last, next, make([]int, len(b)+1)
		next[0] = i
		for j := 1; j <= len(b); j++ {
			next[j] = min(last[j], next[j-1]) + 1
			if a[i-1] == b[j-1] {
				next[j] = min(next[j], last[j-1])
			} else {
				next[j] = min(next[j], last[j-1]+1)
			}
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], before[j-2]+1)
			}
		}
	}
	return next[len(b)]
}
