package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// Priorities holds the default and the bound for the priorities of the records that an identity publishes. Priorities
// range from 0, the most urgent, to 31. A nil field is not set.
type Priorities struct {
	Default    *uint8 // the priority of a record that has none
	MostUrgent *uint8 // a record with a more urgent priority is lowered to this one
}

// NoPriority removes a setting in a [PrioritiesChange].
const NoPriority = 255

// PrioritiesChange updates [Priorities]. A nil field leaves the setting unchanged, and NoPriority removes it.
type PrioritiesChange struct {
	Default    *uint8
	MostUrgent *uint8
}

// Equal reports whether both have the same settings.
func (m Priorities) Equal(other Priorities) bool {
	same := func(a, b *uint8) bool { return a == b || a != nil && b != nil && *a == *b }
	return same(m.Default, other.Default) && same(m.MostUrgent, other.MostUrgent)
}

// Of returns p with the change applied. A nil change leaves p unchanged.
func (m *PrioritiesChange) Of(p Priorities) Priorities {
	if m == nil {
		return p
	}
	return Priorities{Default: changedPriority(p.Default, m.Default), MostUrgent: changedPriority(p.MostUrgent, m.MostUrgent)}
}

func changedPriority(old, change *uint8) *uint8 {
	switch {
	case change == nil:
		return old
	case *change == NoPriority:
		return nil
	}
	return new(*change)
}

func (m *Priorities) fields(c *mpack.Codec) {
	mpack.Optional(c, &m.Default, mpack.Uint)
	mpack.Optional(c, &m.MostUrgent, mpack.Uint)
}

func (m *PrioritiesChange) fields(c *mpack.Codec) { (*Priorities)(m).fields(c) }
