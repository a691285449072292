package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ArchiveStatus is what one broker knows about the cluster's continuous backup.
type ArchiveStatus struct {
	URL           string // without credentials and options
	Site          string
	Cut           uint64 // the number of the latest cut; 0 if none is known
	CutTime       uint64 // its time in Unix milliseconds
	LagMillis     uint64 // the age of this broker's oldest change that cannot be restored; 0 if there is none
	RetainedBytes uint64 // Raft log that this broker keeps only for the archive
	MissingBases  uint32 // snapshots that must be uploaded before the next cut
	Error         string // why archiving fails, if it does
	ErrorMillis   uint64 // for how long it has failed
	Foreign       bool   // the archive belongs to another cluster
	Excluded      []string
	Standbys      []StandbyStatus
}

// StandbyStatus is the last report of a standby broker.
type StandbyStatus struct {
	Site      string
	Broker    protocol.BrokerID
	LagMillis uint64 // the age of the oldest cut that it had not replayed when it reported
	Silent    bool   // the report is overdue
	Error     string
}

func (m *ArchiveStatus) fields(c *mpack.Codec) {
	c.String(&m.URL)
	c.String(&m.Site)
	mpack.Uint(c, &m.Cut)
	mpack.Uint(c, &m.CutTime)
	mpack.Uint(c, &m.LagMillis)
	mpack.Uint(c, &m.RetainedBytes)
	mpack.Uint(c, &m.MissingBases)
	c.String(&m.Error)
	mpack.Uint(c, &m.ErrorMillis)
	c.Bool(&m.Foreign)
	mpack.Slice(c, &m.Excluded, unlimited, (*mpack.Codec).String)
	mpack.Slice(c, &m.Standbys, unlimited, nested)
}

func (m *StandbyStatus) fields(c *mpack.Codec) {
	c.String(&m.Site)
	mpack.Uint(c, &m.Broker)
	mpack.Uint(c, &m.LagMillis)
	c.Bool(&m.Silent)
	c.String(&m.Error)
}
