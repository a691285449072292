// Package sortedmap implements an immutable sorted map. A change takes logarithmic time and shares the rest with the
// original, and two related maps are compared in a time that depends on their differences.
//
// The map is a treap whose priorities are hashes of the keys, so equal maps have the same shape, however they were
// built. The seed is random, which keeps users from choosing names that make the tree deep.
package sortedmap

import (
	"cmp"
	"hash/maphash"
	"iter"
)

var seed = maphash.MakeSeed()

// Map is an immutable map. The zero value is empty.
type Map[K cmp.Ordered, V any] struct {
	root *node[K, V]
	len  int
}

type node[K cmp.Ordered, V any] struct {
	key         K
	value       V
	priority    uint64
	left, right *node[K, V]
}

// above reports whether n is nearer to the root than other in any tree that has both. Either may be nil.
func (n *node[K, V]) above(other *node[K, V]) bool {
	if n == nil || other == nil {
		return n != nil
	}
	return cmp.Or(cmp.Compare(n.priority, other.priority), cmp.Compare(n.key, other.key)) > 0
}

func (n *node[K, V]) withChildren(left, right *node[K, V]) *node[K, V] {
	if left == n.left && right == n.right {
		return n
	}
	return &node[K, V]{n.key, n.value, n.priority, left, right}
}

// Len returns the number of keys.
func (m Map[K, V]) Len() int { return m.len }

// Get returns the value of a key, or the zero value.
func (m Map[K, V]) Get(key K) (value V) {
	if n := m.find(key); n != nil {
		return n.value
	}
	return value
}

func (m Map[K, V]) find(key K) *node[K, V] {
	for n := m.root; n != nil; {
		switch order := cmp.Compare(key, n.key); {
		case order < 0:
			n = n.left
		case order > 0:
			n = n.right
		default:
			return n
		}
	}
	return nil
}

// With returns a map in which a key has a value.
func (m Map[K, V]) With(key K, value V) Map[K, V] {
	if m.find(key) == nil {
		m.len++
	}
	m.root = m.root.insert(&node[K, V]{key: key, value: value, priority: maphash.Comparable(seed, key)})
	return m
}

func (n *node[K, V]) insert(added *node[K, V]) *node[K, V] {
	switch {
	case !n.above(added):
		added.left, added.right = n.split(added.key)
		return added
	case added.key < n.key:
		return n.withChildren(n.left.insert(added), n.right)
	}
	return n.withChildren(n.left, n.right.insert(added))
}

// split returns the trees of the keys below and above a key.
func (n *node[K, V]) split(key K) (below, above *node[K, V]) {
	switch {
	case n == nil:
		return nil, nil
	case key < n.key:
		below, above = n.left.split(key)
		return below, n.withChildren(above, n.right)
	case key > n.key:
		below, above = n.right.split(key)
		return n.withChildren(n.left, below), above
	}
	return n.left, n.right
}

// Without returns a map that lacks a key.
func (m Map[K, V]) Without(key K) Map[K, V] {
	if m.find(key) == nil {
		return m
	}
	below, above := m.root.split(key)
	return Map[K, V]{below.join(above), m.len - 1}
}

// join adds a tree of greater keys.
func (n *node[K, V]) join(greater *node[K, V]) *node[K, V] {
	switch {
	case n == nil || greater == nil:
		return cmp.Or(n, greater)
	case n.above(greater):
		return n.withChildren(n.left, n.right.join(greater))
	}
	return greater.withChildren(n.join(greater.left), greater.right)
}

// All yields the keys in order, with their values.
func (m Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { m.root.each(yield) }
}

// Values yields the values in the order of their keys.
func (m Map[K, V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) { m.root.each(func(_ K, v V) bool { return yield(v) }) }
}

func (n *node[K, V]) each(yield func(K, V) bool) bool {
	return n == nil || n.left.each(yield) && yield(n.key, n.value) && n.right.each(yield)
}

// Compare calls visit, in order, for each key whose value may differ from that in old. A missing value is the zero
// value. It skips what the two maps share, but may visit some keys whose values are the same.
func (m Map[K, V]) Compare(old Map[K, V], visit func(key K, before, after V)) {
	compare(old.root, m.root, visit)
}

func compare[K cmp.Ordered, V any](before, after *node[K, V], visit func(K, V, V)) {
	if before == after {
		return
	}
	// The highest key of both trees is the root of each one that has it.
	top := before
	if after.above(before) {
		top = after
	}
	beforeBelow, beforeAbove := before.split(top.key)
	afterBelow, afterAbove := after.split(top.key)
	compare(beforeBelow, afterBelow, visit)
	visit(top.key, before.valueIf(top.key), after.valueIf(top.key))
	compare(beforeAbove, afterAbove, visit)
}

func (n *node[K, V]) valueIf(key K) (value V) {
	if n != nil && n.key == key {
		return n.value
	}
	return value
}
