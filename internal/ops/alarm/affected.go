package alarm

import "slices"

// maxAffected bounds the names that one event carries.
const maxAffected = 100

// Affected lists the topics or credentials that one alarm covers together.
type Affected struct {
	Names []string `json:"names"` // sorted; the first maxAffected
	Total int      `json:"total"`
}

func newAffected(names []string) Affected {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return Affected{Names: names[:min(len(names), maxAffected)], Total: len(names)}
}

// exceeds reports whether a covers something that old does not. Beyond maxAffected only the totals can be compared.
func (a Affected) exceeds(old Affected) bool {
	switch {
	case old.Total == 0: // the previous release wrote no names
		return false
	case a.Total > old.Total:
		return true
	}
	return old.Total <= maxAffected && slices.ContainsFunc(a.Names, func(name string) bool { return !slices.Contains(old.Names, name) })
}

// worseThan reports whether an operator who has acknowledged old must be notified again.
func (a *Alarm) worseThan(old *Alarm) bool {
	return a.Severity > old.Severity || a.Affected.exceeds(old.Affected)
}
