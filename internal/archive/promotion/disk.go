package promotion

import "fmt"

// Disk describes a broker's room for the state of another time. The sizes are in bytes.
type Disk struct {
	// Free is the space above limits.disk_reserve, and Used is that of the replicas.
	Free int64 `json:"free"`
	Used int64 `json:"used"`
	// Changing is the part of Used in replicas that may have changes which the archive lacks, and would be set aside.
	Changing int64 `json:"changing,omitempty"`
	// Copies is the average number of replicas of the cluster's partitions.
	Copies float64 `json:"copies"`
}

// Resembles reports whether the differences are too small to be worth a new report.
func (d Disk) Resembles(other Disk) bool {
	tolerance := (d.Free + d.Used) / 32
	near := func(a, b int64) bool { return max(a-b, b-a) <= tolerance }
	return near(d.Free, other.Free) && near(d.Used, other.Used) && near(d.Changing, other.Changing) && d.Copies == other.Copies
}

// check returns an error unless the broker has room for its share of a state of the given size. The archive does not
// say where the replicas are, so the share is the average one.
func (d Disk) check(stateBytes int64, brokers int) error {
	share := int64(float64(stateBytes) * min(1, d.Copies/float64(brokers)))
	need := max(share-(d.Used-d.Changing), min(d.Changing, stateBytes))
	switch {
	case need <= d.Free:
		return nil
	case share-d.Used <= d.Free:
		return fmt.Errorf("needs about %d MiB for second copies of the partitions whose latest changes the archive lacks, and has %d MiB free: "+
			"stop their clients and let the broker archive those changes, or free some space", need>>20+1, d.Free>>20)
	}
	return fmt.Errorf("needs about %d MiB, and has %d MiB free: free some space while the broker runs", need>>20+1, d.Free>>20)
}
