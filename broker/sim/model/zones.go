package model

// Zones counts the brokers and the preferred leaders in each zone.
type Zones struct {
	Preferred        string // for leaders; empty for none
	Brokers, Leaders map[string]int
	ChosenMajority   bool // a partition that the operator has placed has half of its replicas in one zone
}

// checkLeaderZone checks that all partitions end up being led from the preferred zone, if that has a broker.
func (c *checker) checkLeaderZone(z Zones) {
	if z.Preferred != "" && z.Brokers[z.Preferred] > 0 && (len(z.Leaders) > 1 || len(z.Leaders) == 1 && z.Leaders[z.Preferred] == 0) {
		c.report("pending-leader-zone", "the preferred leaders are in %v instead of %s", z.Leaders, z.Preferred)
	}
}
