// Package xslices provides the functions on slices that the standard package slices lacks.
package xslices

// Map returns the results of f for the elements of s, in order. The result is never nil, so JSON encodes it as a list.
func Map[E, R any](s []E, f func(E) R) []R {
	out := make([]R, len(s))
	for i, e := range s {
		out[i] = f(e)
	}
	return out
}

// Filter returns a new slice with the elements of s that satisfy f, or nil if there are none.
func Filter[E any](s []E, f func(E) bool) (out []E) {
	for _, e := range s {
		if f(e) {
			out = append(out, e)
		}
	}
	return out
}

// Count returns the number of elements of s that satisfy f.
func Count[E any](s []E, f func(E) bool) (n int) {
	for _, e := range s {
		if f(e) {
			n++
		}
	}
	return n
}
