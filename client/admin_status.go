package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// BrokerStatus is one broker's report on itself and its peers. Lists of problems hold at most 100 entries, and the
// matching Total field counts all of them.
type BrokerStatus struct {
	Broker
	Err             error // non-nil if the broker did not respond; the remaining fields are then zero
	Cluster         string
	Version         string
	Uptime          time.Duration
	MetadataVersion uint64
	MetadataLeader  protocol.BrokerID
	Replicas        int
	Leading         int
	Draining        bool
	Peers           []PeerStatus

	NotReady       string // why the broker is not serving; empty if it is ready
	Missing        int    // replicas that are assigned to the broker but not running
	DiskFree       uint64 // free bytes on the data file system; unknown if DiskTotal is also 0
	DiskTotal      uint64 // size of that file system in bytes
	DiskReserve    uint64 // the broker rejects publishes when fewer bytes than this are free
	RepairAfter    time.Duration
	MetadataVoters []protocol.BrokerID
	// Behind lists the partitions led by this broker that have a replica that is more than a second behind or not
	// responding. Replicas being added by a move are ignored. LastStraw counts the partitions that lose quorum if
	// another replica fails.
	Behind      []UnhealthyPartition
	BehindTotal int
	LastStraw   int
	// Leaderless lists the partitions whose replica on this broker has had no leader for 3 seconds.
	Leaderless      []UnhealthyPartition
	LeaderlessTotal int
	Damaged         []string // unrepaired damage in the broker's logs
	DamagedTotal    int

	// Level is the cluster's level as known to this broker, and Levels is the range that the broker supports.
	Level  protocol.Level
	Levels protocol.Levels

	// ClockAhead is how far the broker's wall clock is ahead of the time that the brokers agree on. It is negative if
	// the clock is behind, and 0 if the difference is under 10 seconds. ClocksApart is the spread of the brokers'
	// clocks while no majority agrees, and 0 otherwise.
	ClockAhead, ClocksApart time.Duration

	Clients    int // connected clients
	MaxClients int // connection limit; 0 if the broker is too old to report it
	// MQTTClients and MaxMQTTClients are the MQTT listener's parts of Clients and MaxClients.
	MQTTClients, MaxMQTTClients int

	// Mistrusted counts client handshakes that failed because of a certificate, and WrongTokens counts clients without
	// a valid token. Both cover the last ten minutes.
	Mistrusted, WrongTokens int
	CertificateEnds         time.Time // when the broker's certificate expires; zero if not reported
	CertificateWarnFrom     time.Time // when it is overdue for renewal; zero if not reported

	// Held lists the subscriptions that are stalled on a partition led by this broker, longest stall first.
	Held      []StalledSubscription
	HeldTotal int
	// Problems lists other subscription problems that are current or occurred in the last ten minutes, grouped by kind.
	Problems []ProblemList

	Open      bool // any client may do anything, and the configuration does not explicitly allow that
	NotStrict bool // a broker of release 0.4 has access control without strict mode
	// Authorless lists, as TOPIC/SUBSCRIPTION, the policies that have no author, so that brokers cannot check their
	// dead letters.
	Authorless      []string
	AuthorlessTotal int
	// Unowned lists, as TOPIC/SUBSCRIPTION, up to 100 subscriptions that have no owner, although an identity may
	// consume their topic without a rule for subscriptions.
	Unowned      []string
	UnownedTotal int
	// Unnamed lists the brokers whose certificates are known not to name them. It is set only while this broker accepts
	// such certificates.
	Unnamed []protocol.BrokerID
	// Expiring lists the certificates, other than the broker's own, that have expired or are overdue for renewal.
	Expiring []ExpiringCertificate
	// ClientCAs lists the CAs whose certificates can log in on the broker.
	ClientCAs []ClientCA
	// WithoutCA lists identities with a certificate credential that names no CA, and so works only while there is just
	// one.
	WithoutCA      []string
	WithoutCATotal int
	// RefusedFiles says why changed files of certificates, revocations or tokens are not in use.
	RefusedFiles []string
	// MemoryLow reports that live objects take most of the broker's memory.
	MemoryLow bool

	Traffic  *Traffic        // nil if the broker is too old to report it
	Overload *OverloadStatus // nil unless the broker is overloaded
	Quotas   []ReachedQuota  // the 100 that have been reached for longest
	Budgets  []BudgetUsage   // empty if the broker is too old to report them

	// Diverged lists the broker's replicas of partitions whose replicas differ.
	Diverged      []DivergedReplica
	DivergedTotal int
	// Recovering lists the broker's replicas that are being re-created or are offline. OfflineTotal counts the offline
	// ones, which RecoveringTotal includes.
	Recovering                    []RecoveringReplica
	RecoveringTotal, OfflineTotal int

	// ProviderError is the reason the last attempt to fetch the identity provider's keys failed. ProviderKeys is the
	// number of keys that the broker has.
	ProviderError string
	ProviderKeys  int

	Archive *ArchiveStatus // nil unless the broker has an archive
	// RecoveredAt is the time of the last restore, forced promotion or recovery of a lost majority, and is zero if
	// there was none. The changes from LostSince until then may be lost.
	RecoveredAt, LostSince time.Time
	// RetentionPaused says that a restore has paused retention until [Admin.ResumeRetention].
	RetentionPaused bool
}

// ClientCA is a CA that issues the certificates of clients.
type ClientCA struct {
	Key  string // as a [Credential] names it
	Name string
}

// ExpiringCertificate is a certificate that some of a broker's connections depend on.
type ExpiringCertificate struct {
	// Role is "ca" (the broker's issuer), "client_ca" (an issuer of clients), "listener", "client" (a connected client)
	// or "crl".
	Role string
	Name string
	Ends time.Time
}

// StalledSubscription is a subscription that has acknowledged nothing on a partition for more than a minute although it
// has consumers and pending records, or a shared subscription that has made no progress for as long.
type StalledSubscription struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset // offset of the first unacknowledged record
	Records      uint64          // records from Cursor to the end of the log
	For          time.Duration   // duration of the stall, as observed by this leader
	Consumer     string          // the active consumer; empty if there is none
	Why          string          // why a shared subscription is stalled; empty for an exclusive one
}

// ProblemList holds the subscriptions that have one kind of problem. Cases lists the oldest 100 of Total, oldest first.
// In each case, For is the time since the problem began, Why describes its last occurrence, and Records counts the
// dropped receipts or skipped events. Subscription is empty for receipts that were rejected at publish time.
type ProblemList struct {
	Kind  protocol.Problem
	Cases []StalledSubscription
	Total int
}

// PeerStatus is one broker's view of another.
type PeerStatus struct {
	Broker      protocol.BrokerID
	State       string // "alive", "suspect", "dead", "unknown", or "rival" (in a second cluster of this name)
	Since       time.Duration
	Silent      time.Duration
	StalledDisk bool // the peer reported that its journal is stalled
	Starved     bool // the peer reported that it is starved of CPU, so it is given no leaderships
	Starts      int  // new processes of the peer seen in the last ten minutes
}

// UnhealthyPartition is a partition that has lagging replicas or no leader.
type UnhealthyPartition struct {
	Topic     protocol.TopicID // 0 for the cluster's metadata
	Partition protocol.Partition
	Brokers   []protocol.BrokerID // brokers whose replicas are behind
}

// ClusterStatus returns the status of every broker. A broker that does not respond within two seconds is listed with an
// error. If the call fails with [ErrForbidden], the brokers are still listed, but without their status.
func (a *Admin) ClusterStatus(ctx context.Context) ([]BrokerStatus, error) {
	answers := a.broadcast(ctx, a.brokers(), &wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: cluster status: %w", contextErr(ctx))
	}
	var out []BrokerStatus
	for _, b := range a.c.Brokers() {
		s := BrokerStatus{Broker: b}
		ans, asked := answers[b.ID]
		switch {
		case !asked:
			continue
		case ans.err != nil:
			s.Err = ans.err
		case ans.resp.ClusterStatus == nil:
			s.Err = errEmptyResponse
		default:
			s.fill(ans.resp.ClusterStatus)
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(x, y BrokerStatus) int { return cmp.Compare(x.ID, y.ID) })
	for i := range out {
		if errors.Is(out[i].Err, ErrForbidden) {
			return out, fmt.Errorf("trunkline: cluster status: %w", out[i].Err)
		}
	}
	return out, nil
}

// fill copies a broker's answer into the status.
func (s *BrokerStatus) fill(w *wire.ClusterStatus) {
	s.Cluster, s.Version = w.Cluster, w.Version
	s.Uptime = time.Duration(w.UptimeMillis) * time.Millisecond
	s.MetadataVersion, s.MetadataLeader = w.MetadataVersion, w.MetadataLeader
	s.Replicas, s.Leading, s.Draining = int(w.Replicas), int(w.Leading), w.Draining
	s.NotReady, s.Missing = w.NotReady, int(w.Missing)
	s.DiskFree, s.DiskTotal, s.DiskReserve = w.DiskFree, w.DiskTotal, w.DiskReserve
	s.RepairAfter, s.MetadataVoters = time.Duration(w.RepairAfterMillis)*time.Millisecond, w.MetadataVoters
	s.Behind, s.BehindTotal, s.LastStraw = unhealthyOf(w.Behind), int(w.BehindTotal), int(w.LastStraw)
	s.Leaderless, s.LeaderlessTotal = unhealthyOf(w.Leaderless), int(w.LeaderlessTotal)
	s.Damaged, s.DamagedTotal = w.Damaged, int(w.DamagedTotal)
	s.Level, s.Levels = w.Level, protocol.Levels{Lowest: w.Lowest, Highest: w.Highest}
	s.ClockAhead = time.Duration(int64(w.ClockAheadMillis)-int64(w.ClockBehindMillis)) * time.Millisecond
	s.ClocksApart = time.Duration(w.ClocksApartMillis) * time.Millisecond
	s.Clients, s.MaxClients = int(w.Clients), int(w.MaxClients)
	s.MQTTClients, s.MaxMQTTClients = int(w.MQTTClients), int(w.MaxMQTTClients)
	s.Mistrusted, s.WrongTokens = int(w.Mistrusted), int(w.WrongTokens)
	if w.CertificateWarnFrom != 0 {
		s.CertificateWarnFrom = time.Unix(int64(min(w.CertificateWarnFrom, math.MaxInt64)), 0)
	}
	if w.CertificateEnds != 0 {
		s.CertificateEnds = time.Unix(int64(min(w.CertificateEnds, math.MaxInt64)), 0)
	}
	s.HeldTotal, s.Open, s.NotStrict = int(w.HeldTotal), w.Open, w.NotStrict
	s.Authorless, s.AuthorlessTotal = w.Authorless, int(w.AuthorlessTotal)
	s.Unowned, s.UnownedTotal = w.Unowned, int(w.UnownedTotal)
	s.ProviderError, s.ProviderKeys = w.ProviderError, int(w.ProviderKeys)
	s.Held, s.Quotas = stalledOf(w.Held), reachedQuotasOf(w.Quotas)
	for _, l := range w.Problems {
		s.Problems = append(s.Problems, ProblemList{Kind: protocol.Problem(l.Kind), Cases: stalledOf(l.Cases), Total: int(l.Total)})
	}
	for _, u := range w.Budgets {
		s.Budgets = append(s.Budgets, BudgetUsage(u))
	}
	s.fillReplicas(w)
	s.fillArchive(w)
	s.RefusedFiles, s.MemoryLow = w.RefusedFiles, w.MemoryLow
	s.WithoutCA, s.WithoutCATotal = w.WithoutCA, int(w.WithoutCATotal)
	for _, ca := range w.ClientCAs {
		s.ClientCAs = append(s.ClientCAs, ClientCA(ca))
	}
	s.Unnamed, s.Traffic, s.Overload = w.Unnamed, trafficOf(w.Traffic), overloadStatusOf(w.Overload)
	for _, e := range w.Expiring {
		s.Expiring = append(s.Expiring, ExpiringCertificate{Role: e.Role, Name: e.Name, Ends: time.Unix(int64(min(e.Ends, math.MaxInt64)), 0)})
	}
	for _, p := range w.Peers {
		s.Peers = append(s.Peers, PeerStatus{
			Broker: p.Broker, State: p.State, StalledDisk: p.StalledDisk, Starved: p.Starved, Starts: int(p.Starts),
			Since:  time.Duration(p.SinceMillis) * time.Millisecond,
			Silent: time.Duration(p.SilentMillis) * time.Millisecond,
		})
	}
}

func stalledOf(all []wire.HeldSubscription) (out []StalledSubscription) {
	for _, h := range all {
		out = append(out, StalledSubscription{
			Topic: h.Topic, Partition: h.Partition, Subscription: h.Subscription, Cursor: h.Cursor, Records: h.Records,
			For: time.Duration(h.HeldMillis) * time.Millisecond, Consumer: h.Consumer, Why: h.Why,
		})
	}
	return out
}

func unhealthyOf(all []wire.AilingPartition) []UnhealthyPartition {
	return xslices.Map(all, func(p wire.AilingPartition) UnhealthyPartition { return UnhealthyPartition(p) })
}

func (s *BrokerStatus) fillReplicas(w *wire.ClusterStatus) {
	s.DivergedTotal, s.RecoveringTotal, s.OfflineTotal = int(w.DivergedTotal), int(w.RecoveringTotal), int(w.OfflineTotal)
	for _, d := range w.Diverged {
		s.Diverged = append(s.Diverged, DivergedReplica(d))
	}
	for _, r := range w.Recovering {
		s.Recovering = append(s.Recovering, RecoveringReplica(r))
	}
}

// Traffic holds one broker's counters since it started.
type Traffic struct {
	Published      uint64 // records committed
	PublishedBytes uint64
	Delivered      uint64          // records sent to consumers and workers, including redeliveries
	Latency        []LatencyBucket // histogram of publish latency, shortest first
}

// LatencyBucket counts the batches whose latency is above the previous bucket's bound and at most UpTo. Latency is
// measured from when the broker reads a batch until it acknowledges it.
type LatencyBucket struct {
	UpTo    time.Duration // the last bucket also counts slower batches
	Batches uint64
}

func trafficOf(w *wire.Traffic) *Traffic {
	if w == nil {
		return nil
	}
	t := &Traffic{Published: w.Published, PublishedBytes: w.PublishedBytes, Delivered: w.Delivered}
	for _, l := range w.Latency {
		t.Latency = append(t.Latency, LatencyBucket{time.Duration(l.UpToMicros) * time.Microsecond, l.Batches})
	}
	return t
}

// QuarterHour is the length of the intervals that [Admin.Quarters] returns.
const QuarterHour = 15 * time.Minute

// Quarter holds the combined counters of all brokers for a 15-minute interval. Its JSON encoding is the output of
// `trunkline cluster quarters --json`.
type Quarter struct {
	Start time.Time `json:"start"` // on a quarter-hour boundary
	// Suspect reports that the counters may be incomplete, because a broker did not run for the whole interval, had its
	// clock changed, or is listed in Missing.
	Suspect bool                `json:"suspect"`
	Missing []protocol.BrokerID `json:"missing_brokers,omitempty"` // brokers with no data for the interval

	Published      uint64 `json:"published"` // records committed
	PublishedBytes uint64 `json:"published_bytes"`
	Refused        uint64 `json:"refused"`     // rejected batches, requests and connections, except for leader changes
	Slow           uint64 `json:"slow"`        // batches that took more than a second to acknowledge
	Delivered      uint64 `json:"delivered"`   // records sent to consumers and workers, including redeliveries
	Redelivered    uint64 `json:"redelivered"` // jobs returned for another attempt
	Failed         uint64 `json:"failed"`      // jobs that expired, were rejected or exhausted their attempts
	Lag            uint64 `json:"lag"`         // peak number of unacknowledged records
	Takeovers      uint64 `json:"takeovers"`   // partitions that failed over to another leader
}

// Quarters returns the brokers' counters for the last 24 hours in 15-minute intervals, oldest first. The last interval
// is still in progress. Brokers that do not respond within two seconds are listed in Quarter.Missing.
func (a *Admin) Quarters(ctx context.Context) ([]Quarter, error) {
	answers := a.broadcast(ctx, a.brokers(), &wire.Request{ListQuarters: &wire.ListQuarters{}})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: list quarters: %w", contextErr(ctx))
	}
	books, err := map[protocol.BrokerID][]wire.Quarter{}, errEmptyResponse
	for id, ans := range answers {
		if ans.err == nil && ans.resp.ListQuarters != nil {
			books[id] = ans.resp.ListQuarters.Quarters
		} else if ans.err != nil {
			err = ans.err
		}
		if errors.Is(ans.err, ErrForbidden) {
			return nil, fmt.Errorf("trunkline: list quarters: %w", ans.err)
		}
	}
	if len(books) == 0 {
		return nil, fmt.Errorf("trunkline: list quarters: %w", a.c.closedOr(err))
	}
	return mergeQuarters(slices.Sorted(maps.Keys(answers)), books), nil
}

// mergeQuarters combines the brokers' counters. A broker that reports an earlier interval but not this one was not
// running; one whose intervals begin later is new.
func mergeQuarters(brokers []protocol.BrokerID, books map[protocol.BrokerID][]wire.Quarter) (all []Quarter) {
	sums := map[uint64]*Quarter{}
	oldest, newest := uint64(math.MaxUint64), uint64(0)
	for _, book := range books {
		for _, q := range book {
			oldest, newest = min(oldest, q.Start), max(newest, q.Start)
		}
	}
	const quarter, day = uint64(QuarterHour / time.Second), uint64(24 * time.Hour / time.Second)
	for start := newest; start > oldest && newest-start < day; start -= quarter { // also those in which no broker ran
		sums[start] = &Quarter{Start: time.Unix(int64(start), 0)}
	}
	for _, book := range books {
		for i := range book {
			q := &book[i]
			s := sums[q.Start]
			if s == nil {
				s = &Quarter{Start: time.Unix(int64(q.Start), 0)}
				sums[q.Start] = s
			}
			s.add(q, q.Start == newest)
		}
	}
	for _, start := range slices.Sorted(maps.Keys(sums)) {
		s := sums[start]
		for _, id := range brokers {
			book, answered := books[id]
			has := func(q wire.Quarter) bool { return q.Start == start }
			ranBefore := len(book) > 0 && book[0].Start < start
			if !answered || ranBefore && !slices.ContainsFunc(book, has) {
				s.Missing, s.Suspect = append(s.Missing, id), true
			}
		}
		all = append(all, *s)
	}
	return all
}

// add adds what one broker counted.
func (s *Quarter) add(q *wire.Quarter, goesOn bool) {
	cutShort := !goesOn && time.Duration(q.Seconds)*time.Second < QuarterHour-5*time.Second
	s.Suspect = s.Suspect || q.Suspect || cutShort
	s.Published += q.Published
	s.PublishedBytes += q.PublishedBytes
	s.Refused += q.Refused
	s.Slow += q.Slow
	s.Delivered += q.Delivered
	s.Redelivered += q.Redelivered
	s.Failed += q.Failed
	s.Lag += q.Lag
	s.Takeovers += q.Takeovers
}
