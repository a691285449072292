package overload

import "math"

const (
	// A class is reduced once it has had a backlog for onsetWindows consecutive windows. The most urgent class that is
	// present must have had one for topOnsetWindows, so that the aftermath of a pause never costs it a record.
	onsetWindows, topOnsetWindows = 3, 20

	// minPass is the smallest part of the threshold class that clients may send. It keeps its demand measurable.
	minPass = 0.02

	// While there is a backlog, each window asks for firstCut of the throughput less, and for more the longer it lasts.
	firstCut, maxCut = 0.06, 0.4
	// The part that passes shrinks at most to minShrink of itself in a window, because a notice takes several to act.
	minShrink = 0.6
	// Without one, the shedder starts at resumeAt of the capacity, and probes for probeStep more in each window.
	resumeAt, probeStep = 0.96, 0.015
	// Low throughput means spare capacity only after spareWindows without a backlog, because large batches come in bursts.
	spareWindows = 2
	// Until there has been spare capacity for releaseWindows, the part that passes grows by at most this factor and step.
	releaseWindows, maxGrowth, growthStep = 8, 1.25, 0.02
)

// load describes one window. Its rates are in bytes per second.
type load struct {
	present [classes]bool
	arrived [classes]float64
	backlog int // the most urgent class with a standing queue

	throughput, capacity float64
}

// shedder computes by how much clients should reduce each class.
//
// The broker never sees the whole demand. Clients that obey drop it, and back-pressure hides it in the buffers of the
// others. But while nothing waits, the demand of a class is its arrival rate divided by the part that may pass. The
// shedder gives the capacity to those demands, most urgent first. While there is a backlog, the same calculation
// becomes a multiplicative decrease, because the arrival rate is then the rate of admission.
type shedder struct {
	threshold int     // the class that is reduced; classes if none is
	pass      float64 // the part of it that clients may send

	demand  [classes]demand
	streak  [classes]int // consecutive windows in which the class, or a more urgent one, had a backlog
	cutting int          // consecutive windows with a decrease
	probing int          // consecutive windows without one
	spare   int          // consecutive windows with spare capacity
}

// demand estimates what clients would send of a class. Both parts are smoothed alike, so a client that learns of a
// change late distorts their ratio only a little.
type demand struct{ arrived, pass float64 }

func (d demand) rate() float64 {
	if d.pass == 0 {
		return 0
	}
	return d.arrived / d.pass
}

func newShedder() shedder { return shedder{threshold: classes, pass: 1} }

func (s *shedder) active() bool { return s.threshold < classes }

// percent returns the reduction of the threshold class.
func (s *shedder) percent() uint8 { return uint8(math.Round(100 * (1 - s.pass))) }

// update takes one window into account.
func (s *shedder) update(l load) {
	s.estimate(&l)
	floor := s.mostUrgentReducible(&l)
	switch {
	case floor == classes:
	case l.backlog <= s.threshold:
		s.cutting, s.probing = s.cutting+1, 0
		s.decrease(&l, floor)
	default:
		s.increase(&l, floor)
		s.cutting, s.probing = 0, s.probing+1
	}
	if s.threshold == 0 {
		s.pass = 1 // class 0 is slowed only by back-pressure
	}
}

// decrease asks for less than the broker has just served. A backlog hides demand, so the estimates may ask for no
// reduction at all, but the notice never becomes weaker while the backlog lasts.
func (s *shedder) decrease(l *load, floor int) {
	threshold, pass := s.threshold, s.pass
	if backlogged := max(floor, l.backlog); backlogged < threshold {
		threshold, pass = backlogged, 1-firstCut
	}
	s.allocate(l, l.throughput*(1-min(maxCut, firstCut*float64(s.cutting))), floor)
	if s.threshold == threshold {
		s.pass = max(s.pass, pass*minShrink)
	} else if s.threshold < threshold {
		s.pass = max(s.pass, minShrink)
	}
	s.restrict(threshold, pass)
}

// increase gives away the capacity that is not in use. It does so gradually, because the demand of a class that is hardly
// sending is uncertain, and a class that is released too early fills every buffer on the way at once.
func (s *shedder) increase(l *load, floor int) {
	threshold, pass := s.threshold, min(1, s.pass*maxGrowth+growthStep)
	if s.pass == 1 && s.active() {
		for threshold, pass = threshold+1, minPass; threshold < classes && !l.present[threshold]; {
			threshold++
		}
	}
	s.allocate(l, l.capacity*(resumeAt+probeStep*float64(s.probing)), floor)
	if s.threshold > l.backlog { // its clients ignore notices, and use up whatever is left
		s.threshold, s.pass = l.backlog, 1
	}
	if s.spare < releaseWindows && l.throughput > 0 && threshold < classes {
		s.restrict(threshold, pass)
	}
}

// restrict makes the notice at least as strict as the given one.
func (s *shedder) restrict(threshold int, pass float64) {
	if s.threshold > threshold || s.threshold == threshold && s.pass > pass {
		s.threshold, s.pass = threshold, pass
	}
}

// estimate updates the demands.
func (s *shedder) estimate(l *load) {
	weight, spare := 0.5, l.backlog == classes && s.probing >= spareWindows && l.throughput < l.capacity/2
	if spare { // the load has ended, or a backlog has: what came before is misleading
		weight, s.spare = 1, s.spare+1
	} else {
		s.spare = 0
	}
	for c := range s.demand {
		d, pass := &s.demand[c], 1.0
		if c == s.threshold {
			pass = s.pass
		}
		switch {
		case c <= s.threshold:
			d.arrived += weight * (l.arrived[c] - d.arrived)
			d.pass += weight * (pass - d.pass)
		case spare: // a class that is shed cannot be measured, so it is tried again sooner when there is room
			d.arrived /= 4
		default:
			*d = demand{max(d.rate(), l.capacity) * minPass, minPass}
		}
	}
}

// mostUrgentReducible counts the windows with a backlog, and returns how urgent the threshold may be.
func (s *shedder) mostUrgentReducible(l *load) int {
	floor, needed := s.threshold, topOnsetWindows
	for c := range s.streak {
		if s.streak[c]++; c < l.backlog {
			s.streak[c] = 0
		}
		if !l.present[c] {
			continue
		}
		if s.streak[c] >= needed {
			floor = min(floor, c)
		}
		needed = onsetWindows
	}
	return floor
}

// allocate gives a rate to the classes, most urgent first. Those more urgent than floor get what they demand.
func (s *shedder) allocate(l *load, rate float64, floor int) {
	for c, d := range s.demand {
		if !l.present[c] {
			continue
		}
		if want := d.rate(); c >= floor && want > max(rate, 0) {
			s.threshold, s.pass = c, max(minPass, rate/want)
			return
		}
		rate -= d.rate()
	}
	s.threshold, s.pass = classes, 1
}
