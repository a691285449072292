package promotion

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// Heartbeat is the longest pause between two reports of a standby broker.
	Heartbeat = 10 * time.Second
	// MaxLag is how far the archive, and a standby, may be behind when a planned switch begins.
	MaxLag = 3 * time.Second

	// A site that has no standby, and has archived nothing for IdleAfter, looks for standbys and promotions only every IdlePoll.
	IdleAfter, IdlePoll = 5 * time.Minute, 90 * time.Second

	sitesDir = "sites/"
)

// Report is what a broker says about itself in the store.
type Report struct {
	Site string `json:"site"`
	// The DirID of Member is the one with which the directory was created; see [DirID].
	archive.Member
	// TimeMs is when the report was written, by the broker's clock.
	TimeMs int64           `json:"time"`
	Levels protocol.Levels `json:"levels"`
	// Listeners and Disk are missing from the reports of release 0.4.
	Listeners []Listener `json:"listeners,omitempty"`
	Disk      Disk       `json:"disk,omitzero"`
	// Serves is the ID of the timeline in which the broker has begun to serve. Such a report is repeated only if the
	// fields above change, and lacks the remaining ones.
	Serves string `json:"serves,omitempty"`

	// StartedNs is when the standby's process began, in Unix time. It tells a broker from a copy of its directory.
	StartedNs int64 `json:"started,omitempty"`
	// Seq is the cut that a standby has reached, or 0.
	Seq uint64 `json:"seq,omitempty"`
	// LagMs is how long ago it last had everything that was in the archive.
	LagMs int64 `json:"lag,omitempty"`
	// Brokers are the brokers among which it has divided the replicas.
	Brokers []protocol.BrokerID `json:"brokers,omitempty"`
	// Spare is how many of them may be down while every partition keeps a majority.
	Spare int `json:"spare,omitempty"`
	// Request is the ID of the latest [Request] that it has seen.
	Request string `json:"request,omitempty"`
	// Problem says why it cannot follow the archive.
	Problem string `json:"problem,omitempty"`
}

// Lag returns LagMs as a duration.
func (r Report) Lag() time.Duration { return time.Duration(r.LagMs) * time.Millisecond }

// Trouble says why a broker of a standby site is not following, or returns "" if it is.
func (r Report) Trouble(now time.Time) string {
	switch silent := now.Sub(time.UnixMilli(r.TimeMs)); {
	case r.Broker == 0:
		return "it has not reported"
	case r.Serves != "":
		return "it has not reported since its site was active"
	case silent > 3*Heartbeat:
		return fmt.Sprintf("it has not reported for %v", silent.Round(time.Second))
	case r.Problem == "" && r.Seq == 0:
		return "it is still restoring"
	}
	return r.Problem
}

// Begins reports whether the broker's directory is among those with which a promotion has begun a timeline.
func (r Report) Begins(t *archive.Timeline) bool {
	dir := DirID(r.DirID, t.ID)
	return slices.ContainsFunc(t.Members, func(m archive.Member) bool { return m.Broker == r.Broker && m.DirID == dir })
}

// belongsTo reports whether the report comes from a member of a timeline, and not from another process with its ID.
func (r Report) belongsTo(t *archive.Timeline) bool { return r.Serves == t.ID || r.Begins(t) }

// Put stores the report.
func (r Report) Put(ctx context.Context, a *archive.Archive) error {
	r.TimeMs = time.Now().UnixMilli()
	return a.PutDocument(ctx, reportName(r.Site, r.Broker), r)
}

// ReadReport returns the report of a broker, which is zero if it has none.
func ReadReport(ctx context.Context, a *archive.Archive, site string, broker protocol.BrokerID) (r Report, _ error) {
	err := getOptional(ctx, a, reportName(site, broker), &r)
	return r, err
}

// Forget deletes the report of a broker that has left its site.
func Forget(ctx context.Context, a *archive.Archive, site string, broker protocol.BrokerID) error {
	return a.DeleteDocument(ctx, reportName(site, broker))
}

func reportName(site string, broker protocol.BrokerID) string {
	return fmt.Sprintf("%s%s/%d", sitesDir, site, broker)
}

// DirID returns the ID that a data directory takes in a timeline, given the one in its report. Brokers of different
// timelines therefore refuse each other, even within a site, and a directory that was wiped is no member.
func DirID(reported, timeline string) string {
	sum := sha256.Sum256([]byte(reported + "/" + timeline))
	return hex.EncodeToString(sum[:16])
}

// Site holds the reports of a site, ordered by broker.
type Site struct {
	Name    string   `json:"name"`
	Reports []Report `json:"brokers"`
}

// Sites returns all sites that have reported, ordered by name. All but that of the latest timeline are standbys.
func Sites(ctx context.Context, a *archive.Archive) ([]Site, error) {
	sites, _, err := OtherSites(ctx, a)
	return sites, err
}

// OtherSites is Sites without the named ones, whose reports it does not read. It also says whether those have any.
func OtherSites(ctx context.Context, a *archive.Archive, own ...string) (sites []Site, hasOwn bool, _ error) {
	names, err := a.ListDocuments(ctx, sitesDir)
	if err != nil {
		return nil, false, err
	}
	others := xslices.Filter(names, func(name string) bool { return !slices.Contains(own, path.Base(path.Dir(name))) })
	reports, err := readReports(ctx, a, others)
	for _, r := range reports {
		if len(sites) == 0 || sites[len(sites)-1].Name != r.Site {
			sites = append(sites, Site{Name: r.Site})
		}
		last := &sites[len(sites)-1]
		last.Reports = append(last.Reports, r)
	}
	for i := range sites {
		sites[i].omitDeparted()
	}
	return sites, len(others) < len(names), err
}

// omitDeparted drops the reports of brokers that were decommissioned while the site was active. The others do not
// expect them, and they will never report again.
func (s *Site) omitDeparted() {
	if slices.ContainsFunc(s.Reports, func(r Report) bool { return r.Serves == "" && r.Seq > 0 }) {
		expected := s.Standbys()
		s.Reports = slices.DeleteFunc(s.Reports, func(r Report) bool { return !slices.Contains(expected, r.Broker) })
	}
}

// ReadSite returns one site, which may have no reports.
func ReadSite(ctx context.Context, a *archive.Archive, name string) (Site, error) {
	names, err := a.ListDocuments(ctx, sitesDir+name+"/")
	if err != nil {
		return Site{Name: name}, err
	}
	reports, err := readReports(ctx, a, names)
	return Site{name, reports}, err
}

func readReports(ctx context.Context, a *archive.Archive, names []string) ([]Report, error) {
	reports := make([]Report, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(16)
	for i, name := range names {
		group.Go(func() error { return getOptional(ctx, a, name, &reports[i]) })
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	slices.SortFunc(reports, func(a, b Report) int { return cmp.Or(cmp.Compare(a.Site, b.Site), cmp.Compare(a.Broker, b.Broker)) })
	return slices.DeleteFunc(reports, func(r Report) bool { return r.Broker == 0 }), nil
}

// getOptional leaves v alone if a document is missing, damaged or has another key. Its writer will replace it.
func getOptional(ctx context.Context, a *archive.Archive, name string, v any) error {
	if err := a.GetDocument(ctx, name, v); !archive.IsDamage(err) && !errors.Is(err, archive.ErrKey) {
		return err
	}
	return nil
}

// Report returns the report of a broker, which is zero if it has none.
func (s Site) Report(broker protocol.BrokerID) Report {
	if i := slices.IndexFunc(s.Reports, func(r Report) bool { return r.Broker == broker }); i >= 0 {
		return s.Reports[i]
	}
	return Report{}
}

// Only returns the site with the reports of some brokers.
func (s Site) Only(brokers []protocol.BrokerID) Site {
	return Site{s.Name, xslices.Filter(s.Reports, func(r Report) bool { return slices.Contains(brokers, r.Broker) })}
}

// Standbys returns the IDs of the brokers that have reported as standbys, and of those that these count on.
func (s Site) Standbys() (ids []protocol.BrokerID) {
	for _, r := range s.Reports {
		if r.Serves == "" {
			ids = append(append(ids, r.Broker), r.Brokers...)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// CheckReady returns why the site cannot take over in a planned switch. Every broker must be close to the end of the
// archive. Unless request is empty, it must also have answered that, which proves that it runs.
func (s Site) CheckReady(request string, level protocol.Level) error {
	ids := s.Standbys()
	if len(ids) == 0 {
		return fmt.Errorf("site %s has no standby brokers", s.Name)
	}
	for _, id := range ids {
		var reason string
		switch r := s.Report(id); {
		case r.Broker == 0 || r.Serves != "" || request != "" && r.Request != request:
			reason = "does not answer"
		case r.Problem != "":
			reason = "cannot follow the archive: " + r.Problem
		case !r.Levels.Has(level):
			reason = fmt.Sprintf("must be upgraded to a release that supports level %d", level)
		case r.Seq == 0 || !slices.Equal(r.Brokers, ids):
			reason = "is still restoring"
		case r.Lag() > MaxLag:
			reason = fmt.Sprintf("is %v behind the archive", r.Lag().Round(time.Second))
		default:
			continue
		}
		return fmt.Errorf("broker %d of site %s %s", id, s.Name, reason)
	}
	return nil
}
