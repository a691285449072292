package client

import (
	"math"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ArchiveStatus is what one broker knows about the cluster's continuous backup.
type ArchiveStatus struct {
	URL           string // without credentials and options
	Site          string
	Cut           uint64        // the number of the latest cut; 0 if none is known
	CutTime       time.Time     // it does not advance while the cluster is idle
	Lag           time.Duration // the age of this broker's oldest change that cannot be restored; 0 if there is none
	RetainedBytes uint64        // Raft log that this broker keeps only for the archive
	MissingBases  int           // snapshots that must be uploaded before the next cut
	Error         string        // why archiving fails, if it does
	ErrorFor      time.Duration // for how long it has failed
	Foreign       bool          // the archive belongs to another cluster
	Excluded      []string      // the topics with partitions that the latest cut has left behind
	Standbys      []StandbyStatus
}

// StandbyStatus is the last report of a standby broker.
type StandbyStatus struct {
	Site   string
	Broker protocol.BrokerID
	Lag    time.Duration // the age of the oldest cut that it had not replayed when it reported
	Silent bool          // the report is overdue
	Error  string        // why it cannot follow the archive
}

func (s *BrokerStatus) fillArchive(status *wire.ClusterStatus) {
	at := func(ms uint64) time.Time {
		if ms == 0 {
			return time.Time{}
		}
		return time.UnixMilli(int64(min(ms, math.MaxInt64)))
	}
	s.RecoveredAt, s.LostSince = at(status.RecoveredAt), at(status.LostSince)
	s.RetentionPaused = status.RetentionPaused
	w := status.Archive
	if w == nil {
		return
	}
	s.Archive = &ArchiveStatus{
		URL: w.URL, Site: w.Site, Cut: w.Cut, CutTime: at(w.CutTime), Lag: time.Duration(w.LagMillis) * time.Millisecond,
		RetainedBytes: w.RetainedBytes, MissingBases: int(w.MissingBases), Foreign: w.Foreign, Excluded: w.Excluded,
		Error: w.Error, ErrorFor: time.Duration(w.ErrorMillis) * time.Millisecond,
	}
	for _, b := range w.Standbys {
		s.Archive.Standbys = append(s.Archive.Standbys, StandbyStatus{
			Site: b.Site, Broker: b.Broker, Lag: time.Duration(b.LagMillis) * time.Millisecond, Silent: b.Silent, Error: b.Error,
		})
	}
}
