package datadir

import (
	"cmp"
	"crypto/rand"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// Site is what a broker remembers of its place in the archive, so that it keeps its role without the store.
type Site struct {
	// Standby says that the broker must not serve. It is set as soon as the broker learns that it is fenced.
	Standby bool `json:"standby,omitempty"`
	// Timeline is the ID of the timeline that the broker serves or follows.
	Timeline string `json:"timeline,omitempty"`
	// Fences are the latest of its archive.Timeline.Fences, which must outlive the archive. The slice is never modified.
	Fences []string `json:"fences,omitempty"`
	// Location is the latest archive.url, without its parameters, at which the broker has known of a cut.
	Location string `json:"location,omitempty"`
	// Leased says that the broker serves only under a lease, because another site exists.
	Leased bool `json:"leased,omitempty"`
	// Origin is the first DirID of the directory. It is zero unless the broker has been a standby.
	Origin ID `json:"origin,omitzero"`
	// Brokers are the brokers that a standby expects in its site. The slice is never modified.
	Brokers []protocol.BrokerID `json:"brokers,omitempty"`
}

// RecordLocation stores Site.Location durably.
func (d *Dir) RecordLocation(location string) error {
	return d.Update(func(id *Identity) bool {
		changed := id.Site.Location != location
		id.Site.Location = location
		return changed
	})
}

// Origin returns the ID with which the directory was created.
func (i Identity) Origin() ID { return cmp.Or(i.Site.Origin, i.DirID) }

// WasStandby reports whether the broker has ever been a standby. It then never founds a cluster.
func (i Identity) WasStandby() bool { return i.Site.Origin != ID{} }

// BecomeStandby durably ends the directory's membership of a cluster, and gives it a new ID. Raft must not be running.
func (d *Dir) BecomeStandby() error {
	return d.Update(func(id *Identity) bool {
		site, certificates := id.Site, id.Certificates
		switch {
		case id.Registered():
			site.Brokers = slices.Sorted(maps.Keys(id.Peers))
		case !id.WasStandby():
			site.Brokers, certificates = id.Founders, SeparateAll
		}
		site.Standby, site.Origin = true, id.Origin()
		*id = Identity{
			Cluster: id.Cluster, Broker: id.Broker, Level: id.Level, Mounts: id.Mounts, Certificates: certificates, Source: id.Source, Site: site,
		}
		_, _ = rand.Read(id.DirID[:]) // crypto/rand never fails
		d.ID, d.Founders, d.Founding = id.DirID, nil, false
		return true
	})
}
