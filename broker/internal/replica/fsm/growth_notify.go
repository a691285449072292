package fsm

// growthWatch is what NotifyGrowth was given.
type growthWatch struct {
	appliedBytes uint64
	notify       func()
}

// NotifyGrowth calls notify once, in a goroutine of its own, after an Update that takes AppliedBytes to appliedBytes or beyond, or that
// moves the start, either of which may leave files to delete, or that adds a shared subscription.
// It also does so when a segment is found damaged. A later call replaces an earlier one.
func (m *Machine) NotifyGrowth(appliedBytes uint64, notify func()) {
	m.growth.Store(&growthWatch{appliedBytes, notify})
}

func (m *Machine) checkGrowth(changed bool) {
	if a := m.growth.Load(); a != nil && (changed || m.AppliedBytes() >= a.appliedBytes) && m.growth.CompareAndSwap(a, nil) {
		go a.notify()
	}
}

// SegmentBytes returns the size at which segments are closed now, 0 if the machine is not open.
func (m *Machine) SegmentBytes() uint64 {
	if l := m.log.Load(); l != nil {
		return uint64(l.SegmentBytes())
	}
	return 0
}
