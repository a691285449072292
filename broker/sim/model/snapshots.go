package model

// checkPlaces checks that all records of a bucket's key are in one partition.
func (t *topicChecker) checkPlaces() {
	partitions := map[string]int{}
	note := func(key string, at *Place) {
		if at == nil {
			return
		}
		if p, known := partitions[key]; known && p != at.Partition {
			t.report("two-places", "%s has key %s in partitions %d and %d", t.Name, key, p, at.Partition)
		}
		partitions[key] = at.Partition
	}
	for _, m := range t.accepted() {
		note(m.Key, m.Place)
	}
	for _, d := range t.deliveries(func(r *Consumer) bool { return r.From > t.born }) {
		note(d.Key, d.Place)
	}
}

// checkSnapshot checks that a listing has each key once, in order, and no value that was written after its first entry.
func (t *topicChecker) checkSnapshot(r *Consumer) {
	for i, d := range r.Deliveries {
		if i > 0 && d.Key <= r.Deliveries[i-1].Key {
			t.report("wrong-listing", "%v has key %s after %s", r, d.Key, r.Deliveries[i-1].Key)
		}
		if m := t.message(d); m != nil && m.From > r.Deliveries[0].From {
			t.report("not-a-snapshot", "%v has %v, which was written after its first entry", r, m)
		}
	}
}
