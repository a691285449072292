package outbox

import "slices"

// unsettled returns the items that have no result, in order.
func (b *Queue) unsettled() (items []*Item) {
	for _, f := range b.flight {
		items = append(items, f.Items...)
	}
	items = slices.Concat(items, b.returned, b.taken, b.queue)
	return slices.DeleteFunc(items, func(it *Item) bool { return it.state == done })
}

// SeparateDeletions gives each tombstone a batch of its own from now on, and reports whether there is one.
func (b *Queue) SeparateDeletions() (found bool) {
	for _, it := range b.unsettled() {
		if it.Record.Value == nil {
			it.Alone, found = true, true
		}
	}
	return found
}

// CancelValues cancels every item that is not a tombstone.
func (b *Queue) CancelValues(err error) {
	for _, it := range b.unsettled() {
		if it.Record.Value != nil {
			b.Cancel(it, err)
		}
	}
}
