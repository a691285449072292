package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// archivePatience is how long the archive or a standby may lag or fail before that is a finding.
const archivePatience = 30 * time.Second

// ArchiveReport combines what the brokers know about the archive.
type ArchiveReport struct {
	URL           string          `json:"url"`
	Site          string          `json:"site"`
	Cut           uint64          `json:"cut"`
	CutTime       time.Time       `json:"cut_time,omitzero"`
	LagMS         int64           `json:"lag_ms"`
	RetainedBytes uint64          `json:"retained_bytes"` // on the broker that has most
	Error         string          `json:"error,omitempty"`
	Standbys      []StandbyReport `json:"standbys,omitempty"`
}

// StandbyReport describes one standby broker.
type StandbyReport struct {
	Site   string            `json:"site"`
	Broker protocol.BrokerID `json:"broker"`
	LagMS  int64             `json:"lag_ms"`
	Silent bool              `json:"silent"`
	Error  string            `json:"error,omitempty"`
}

// RecoveryReport describes the last restore, forced promotion or recovery of a lost majority.
type RecoveryReport struct {
	Time      time.Time `json:"time"`
	LostSince time.Time `json:"lost_since,omitzero"`
}

// archiveStatus prefers the view of the metadata leader, which writes the archive, but takes the worst figures of all.
func (c *Snapshot) archiveStatus() (s client.ArchiveStatus, ok bool) {
	leader := c.MetadataLeader()
	for _, b := range c.responding() {
		if a := b.Archive; a != nil {
			lag, retained := max(s.Lag, a.Lag), max(s.RetainedBytes, a.RetainedBytes)
			if !ok || b.ID == leader {
				s, ok = *a, true
			}
			s.Lag, s.RetainedBytes = lag, retained
		}
	}
	return s, ok
}

// Archive returns nil if no broker that responds has an archive.
func (c *Snapshot) Archive() *ArchiveReport {
	s, ok := c.archiveStatus()
	if !ok {
		return nil
	}
	return &ArchiveReport{
		URL: s.URL, Site: s.Site, Cut: s.Cut, CutTime: s.CutTime.UTC(), LagMS: s.Lag.Milliseconds(), RetainedBytes: s.RetainedBytes, Error: s.Error,
		Standbys: xslices.Map(s.Standbys, func(b client.StandbyStatus) StandbyReport {
			return StandbyReport{Site: b.Site, Broker: b.Broker, LagMS: b.Lag.Milliseconds(), Silent: b.Silent, Error: b.Error}
		}),
	}
}

// LastRecovery returns nil if the cluster has never been recovered.
func (c *Snapshot) LastRecovery() (last *RecoveryReport) {
	for _, b := range c.responding() {
		if !b.RecoveredAt.IsZero() && (last == nil || b.RecoveredAt.After(last.Time)) {
			last = &RecoveryReport{Time: b.RecoveredAt.UTC(), LostSince: b.LostSince.UTC()}
		}
	}
	return last
}

func (c *Snapshot) archive() []Finding {
	s, ok := c.archiveStatus()
	if !ok {
		return nil
	}
	found := slices.Concat(c.archiveMismatch(), archiveProgress(&s), standbys(s.Standbys))
	if len(s.Excluded) > 0 {
		found = append(found, clusterFinding(Warning, "archive_incomplete",
			fmt.Sprintf("The archive continues without the unavailable partitions of %s. A restore may lack their last records.",
				strings.Join(s.Excluded, ", ")),
			"Start their brokers, or recover those partitions."))
	}
	return found
}

func (c *Snapshot) archiveMismatch() []Finding {
	users := map[string][]protocol.BrokerID{}
	for _, b := range c.responding() {
		setting := "none"
		if b.Archive != nil {
			setting = fmt.Sprintf("%s as site %q", b.Archive.URL, b.Archive.Site)
		}
		users[setting] = append(users[setting], b.ID)
	}
	if len(users) < 2 {
		return nil
	}
	parts := xslices.Map(slices.Sorted(maps.Keys(users)), func(setting string) string { return setting + " on " + phrase.Brokers(users[setting]) })
	return []Finding{clusterFinding(Warning, "archive_mismatch",
		fmt.Sprintf("The brokers have different archives: %s. Only those that agree with the metadata leader take part in the backup.", strings.Join(parts, "; ")),
		"Give all brokers the same archive.url and archive.site, and restart them one at a time.")}
}

func archiveProgress(s *client.ArchiveStatus) []Finding {
	if s.Foreign {
		return []Finding{clusterFinding(Critical, "archive_foreign", fmt.Sprintf("Nothing is backed up to %s: %s.", s.URL, s.Error),
			"Set archive.url to an empty location, or restore this cluster from that archive.")}
	}
	if max(s.Lag, s.ErrorFor) < archivePatience {
		return nil
	}
	code, text := "archive_behind", fmt.Sprintf("The changes of the last %v cannot be restored from %s.", s.Lag.Round(time.Second), s.URL)
	if s.Lag < archivePatience {
		code, text = "archive_failing", fmt.Sprintf("The archive at %s has had errors for %v.", s.URL, s.ErrorFor.Round(time.Second))
	}
	if s.MissingBases > 0 {
		text += fmt.Sprintf(" The next cut waits for the upload of %s.", phrase.Plural(s.MissingBases, "snapshot"))
	}
	if s.Error != "" {
		text += fmt.Sprintf(" The last error is: %s.", s.Error)
	}
	severity := Warning
	if stopped := s.Lag >= archivePatience && s.Error != ""; stopped { // Without an error, it is still uploading.
		severity = Critical
	}
	return []Finding{clusterFinding(severity, code, text,
		"Check the store, its credentials and the bandwidth to it. If a partition holds it up, recover that, or name its topic in archive.exclude.")}
}

func standbys(all []client.StandbyStatus) []Finding {
	var sentences []string
	for _, b := range all {
		switch who := fmt.Sprintf("Standby broker %d of site %q", b.Broker, b.Site); {
		case b.Silent:
			sentences = append(sentences, who+" has stopped reporting.")
		case b.Lag >= archivePatience:
			sentences = append(sentences, fmt.Sprintf("%s is %v behind (%s).", who, b.Lag.Round(time.Second), cmp.Or(b.Error, "it is still replaying")))
		}
	}
	if len(sentences) == 0 {
		return nil
	}
	return []Finding{clusterFinding(Warning, "standby_behind", strings.Join(sentences, " "),
		"Read the logs of those brokers. If one was removed permanently, delete its report below sites/ in the archive.")}
}
