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

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// BrokerStatus is what one broker says of itself and of the others.
type BrokerStatus struct {
	Broker
	Err             error // it did not answer; the rest is zero
	Cluster         string
	Version         string
	Uptime          time.Duration
	MetadataVersion uint64
	MetadataLeader  protocol.BrokerID
	Replicas        int
	Leading         int
	Draining        bool
	Peers           []PeerStatus

	NotReady       string // why it does not serve; empty: it does
	Missing        int    // replicas placed on it that do not run
	DiskFree       uint64 // bytes of the file system of its data; 0 with DiskTotal 0: not known
	DiskTotal      uint64 // bytes
	DiskReserve    uint64 // bytes; with fewer free it refuses publishes
	RepairAfter    time.Duration
	MetadataVoters []protocol.BrokerID
	// Behind are partitions that it leads of which some replicas lack what it had a second ago or do not answer; replicas that a move
	// adds do not count. LastStraw counts those that stop when one more replica is lost. Lists name the first 100, totals count all.
	Behind      []UnhealthyPartition
	BehindTotal int
	LastStraw   int
	// Leaderless are partitions of which it has a replica that has known no leader for 3 s.
	Leaderless      []UnhealthyPartition
	LeaderlessTotal int
	Damaged         []string // what is damaged in its logs and not repaired
	DamagedTotal    int

	// Level is the cluster's as this broker has it, Levels are what it understands. A broker of a release before there were levels is
	// at level 1 and understands that alone.
	Level  protocol.Level
	Levels protocol.Levels

	// ClockAhead is how far its wall clock is ahead of the time that the brokers agree on, negative: behind; 0: less than 10 s.
	// ClocksApart is how far their clocks are apart while no majority agrees, else 0.
	ClockAhead, ClocksApart time.Duration

	Clients    int // connected to it
	MaxClients int // connections that it accepts; 0: not known, its release does not tell

	// Mistrusted are handshakes of clients that ended over a certificate, WrongTokens clients without a good token, both in the last ten minutes.
	Mistrusted, WrongTokens int
	CertificateEnds         time.Time // zero: not known, its release does not tell

	// Held are subscriptions that do not get on with a partition that it leads, the longest first: the first 100 of HeldTotal.
	Held      []StalledSubscription
	HeldTotal int
	// Problems are what else is wrong with subscriptions, or was in the last ten minutes: one list for each kind.
	Problems []ProblemList

	Open      bool // everybody who reaches it may do everything, and its configuration does not say that this is meant
	NotStrict bool // access control is on, and strict mode is off
	// Authorless names, as TOPIC/SUBSCRIPTION, the policies whose dead letters strict mode cannot check because they have no author:
	// the first 100 of AuthorlessTotal.
	Authorless      []string
	AuthorlessTotal int
	// Unnamed are brokers whose certificates do not name them, as far as this one knows, while it accepts such certificates.
	Unnamed []protocol.BrokerID
	// Expiring are certificates, besides its own, that end within 30 days or have ended: the first 100.
	Expiring []ExpiringCertificate

	Traffic *Traffic // nil: its release does not tell

	// Diverged are its replicas of partitions whose replicas differ: the first 100 of DivergedTotal.
	Diverged      []DivergedReplica
	DivergedTotal int
	// Recovering are its replicas that are being re-created or are offline: the first 100 of RecoveringTotal, of which OfflineTotal
	// are offline.
	Recovering                    []RecoveringReplica
	RecoveringTotal, OfflineTotal int

	// ProviderError says why it could not fetch the identity provider's keys the last time. ProviderKeys counts those that it knows.
	ProviderError string
	ProviderKeys  int
}

// ExpiringCertificate is a certificate that some connections to a broker need.
type ExpiringCertificate struct {
	Role string // ca: signed the broker's certificate; client_ca: signs those of clients; client: of a client that is connected
	Name string
	Ends time.Time
}

// StalledSubscription is a subscription that has had consumers and records for them on a partition for more than a minute, and has acknowledged
// nothing there, or a shared one that has not got on for as long.
type StalledSubscription struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset // of the first record that is not acknowledged
	Records      uint64          // from there to the end of the log
	For          time.Duration   // that it has had consumers and acknowledged nothing, as far as this leader knows
	Consumer     string          // that is active, empty if none
	Why          string          // a shared subscription does not get on, in words; empty: it is exclusive
}

// ProblemList is the subscriptions that have one kind of problem, the oldest first: the first 100 of Total. In a case, For is the time since
// the problem began, Why describes its last occurrence, and Records counts the dropped receipts or skipped events. Subscription is empty for
// receipts that were refused at publishing.
type ProblemList struct {
	Kind  protocol.Problem
	Cases []StalledSubscription
	Total int
}

// PeerStatus is what one broker believes about another.
type PeerStatus struct {
	Broker      protocol.BrokerID
	State       string // alive, suspect, dead, unknown; or rival: of a second cluster of this name
	Since       time.Duration
	Silent      time.Duration
	StalledDisk bool // it said that its journal hangs
	Starved     bool // it said that it gets too little of the processors; nobody gives it leaderships
	Starts      int  // new processes of it that were met in the last ten minutes
}

// UnhealthyPartition is a partition in trouble.
type UnhealthyPartition struct {
	Topic     protocol.TopicID // 0: the cluster's metadata
	Partition protocol.Partition
	Brokers   []protocol.BrokerID // of the replicas that lack something
}

// ClusterStatus asks every broker. Brokers that do not answer within two seconds are listed with the
// error. With ErrForbidden the brokers are listed without their answers.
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

// fill takes over a broker's answer.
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
	s.Level, s.Levels = max(w.Level, protocol.FirstLevel), protocol.Levels{Lowest: w.Lowest, Highest: w.Highest}.Stated()
	s.ClockAhead = time.Duration(int64(w.ClockAheadMillis)-int64(w.ClockBehindMillis)) * time.Millisecond
	s.ClocksApart = time.Duration(w.ClocksApartMillis) * time.Millisecond
	s.Clients, s.MaxClients = int(w.Clients), int(w.MaxClients)
	s.Mistrusted, s.WrongTokens = int(w.Mistrusted), int(w.WrongTokens)
	if w.CertificateEnds != 0 {
		s.CertificateEnds = time.Unix(int64(min(w.CertificateEnds, math.MaxInt64)), 0)
	}
	s.HeldTotal, s.Open, s.NotStrict = int(w.HeldTotal), w.Open, w.NotStrict
	s.Authorless, s.AuthorlessTotal = w.Authorless, int(w.AuthorlessTotal)
	s.ProviderError, s.ProviderKeys = w.ProviderError, int(w.ProviderKeys)
	s.Held = stalledOf(w.Held)
	for _, l := range w.Problems {
		s.Problems = append(s.Problems, ProblemList{Kind: protocol.Problem(l.Kind), Cases: stalledOf(l.Cases), Total: int(l.Total)})
	}
	s.fillReplicas(w)
	s.Unnamed, s.Traffic = w.Unnamed, trafficOf(w.Traffic)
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
	out := make([]UnhealthyPartition, 0, len(all))
	for _, p := range all {
		out = append(out, UnhealthyPartition(p))
	}
	return out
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

// Traffic is what one broker has counted since its start.
type Traffic struct {
	Published      uint64 // records committed
	PublishedBytes uint64
	Delivered      uint64          // records sent to consumers and workers, repeated ones too
	Latency        []LatencyBucket // of published batches, the shortest first
}

// LatencyBucket counts the batches that took longer than those of the bucket before, from being read by the broker to being acknowledged.
type LatencyBucket struct {
	UpTo    time.Duration // the last bucket has the longer ones too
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

// QuarterHour is the length of the intervals of Admin.Quarters.
const QuarterHour = 15 * time.Minute

// Quarter is what all brokers together counted in a quarter of an hour. As JSON it is what `trunkline cluster quarters --json` prints.
type Quarter struct {
	Start time.Time `json:"start"` // a full quarter
	// Suspect says that something may be missing: a broker did not run for all of the quarter, its clock was set, or it is one of Missing.
	Suspect bool                `json:"suspect"`
	Missing []protocol.BrokerID `json:"missing_brokers,omitempty"` // nothing is known of what these did

	Published      uint64 `json:"published"` // records committed
	PublishedBytes uint64 `json:"published_bytes"`
	Refused        uint64 `json:"refused"`     // batches, requests and connections that were refused; not for a change of leaders
	Slow           uint64 `json:"slow"`        // batches that were acknowledged after more than a second
	Delivered      uint64 `json:"delivered"`   // records sent to consumers and workers, repeated ones too
	Redelivered    uint64 `json:"redelivered"` // messages of shared subscriptions given back for another attempt
	Failed         uint64 `json:"failed"`      // messages of shared subscriptions that expired, were rejected, or had no attempts left
	Lag            uint64 `json:"lag"`         // records that subscriptions had not acknowledged, at the most
	Takeovers      uint64 `json:"takeovers"`   // partitions that others had to take over from a leader
}

// Quarters returns what the brokers counted in the last 24 hours, the oldest quarter of an hour first. The last one goes on. Brokers that do not
// answer within two seconds are Missing.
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

// mergeQuarters merges what brokers counted. One that has a quarter before, and not this one, did not run; one whose book begins later is new.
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
			if !answered || len(book) > 0 && book[0].Start < start && !slices.ContainsFunc(book, has) {
				s.Missing, s.Suspect = append(s.Missing, id), true
			}
		}
		all = append(all, *s)
	}
	return all
}

// add adds what one broker counted.
func (s *Quarter) add(q *wire.Quarter, goesOn bool) {
	s.Suspect = s.Suspect || q.Suspect || !goesOn && time.Duration(q.Seconds)*time.Second < QuarterHour-5*time.Second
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
