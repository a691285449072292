package console

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/alarm"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// overview is the state of the whole cluster.
type overview struct {
	Time       time.Time         `json:"time"`
	Cluster    string            `json:"cluster"`
	Status     string            `json:"status"` // healthy, warning or critical
	Findings   []health.Finding  `json:"findings"`
	Causes     []alarm.RootCause `json:"causes"` // the findings, grouped and ranked as alarms are
	Brokers    []brokerRow       `json:"brokers"`
	Topics     int               `json:"topics"`
	Partitions int               `json:"partitions"`
	Internal   int               `json:"internal_partitions"` // not in Partitions, but in the brokers' figures
	Clients    int               `json:"clients"`             // connections
	MQTT       bool              `json:"mqtt"`                // the cluster has had an MQTT session

	Archive      *health.ArchiveReport  `json:"archive,omitempty"`
	LastRecovery *health.RecoveryReport `json:"last_recovery,omitempty"`
	traffic
}

type brokerRow struct {
	ID              protocol.BrokerID `json:"id"`
	Listen          string            `json:"listen"`
	Admin           string            `json:"admin"`
	Zone            string            `json:"zone"`
	State           string            `json:"state"` // active, drained or leaving
	Answers         bool              `json:"answers"`
	Error           string            `json:"error,omitempty"` // why it does not answer, or does not serve
	Version         string            `json:"version"`
	UptimeMS        int64             `json:"uptime_ms"`
	Leads           int               `json:"leads"`
	Replicas        int               `json:"replicas"`
	Clients         int               `json:"clients"`
	DiskFree        uint64            `json:"disk_free"`
	DiskTotal       uint64            `json:"disk_total"` // 0: not known
	LeadsMeta       bool              `json:"leads_metadata"`
	Needed          bool              `json:"needed_for_majority"`
	CertificateEnds *time.Time        `json:"certificate_ends,omitempty"`

	Overload *health.OverloadReport `json:"overload,omitempty"`
	Budgets  []health.BudgetReport  `json:"budgets,omitempty"`
	traffic
}

func showOverview(ctx context.Context, s *pooledClient, _ *http.Request) (any, error) {
	return cached(ctx, &s.cache, "overview", s.overview)
}

func (s *pooledClient) overview(ctx context.Context) (*overview, error) {
	facts, err := health.Read(ctx, s.client.Admin())
	if err != nil {
		return nil, err
	}
	if facts.HasInternalTopic(protocol.TransactionsTopic) {
		facts.Transactions, facts.TransactionsErr = s.cache.recentTransactions(ctx, s.client.Admin())
	}
	o := &overview{Time: time.Now().UTC(), Findings: []health.Finding{}, Brokers: []brokerRow{}, MQTT: facts.HasInternalTopic(protocol.SessionsTopic)}
	o.Archive, o.LastRecovery = facts.Archive(), facts.LastRecovery()
	worst := health.Info
	for _, f := range facts.Diagnose() {
		worst = max(worst, f.Severity)
		o.Findings = append(o.Findings, f)
	}
	o.Causes = foldAlike(alarm.RootCauses(o.Findings))
	if o.Status = worst.String(); worst == health.Info {
		o.Status = "healthy"
	}
	for _, t := range facts.Topics {
		if !t.Internal() { // as on the page of topics
			o.Topics++
			o.Partitions += len(t.Partitions)
		} else {
			o.Internal += len(t.Partitions)
		}
	}
	leader := facts.MetadataLeader()
	var all trafficRates
	for _, b := range facts.Brokers {
		o.Clients += b.Clients
		o.Cluster = cmp.Or(o.Cluster, b.Cluster)
		f := s.cache.trafficRatesOf(&b)
		all.add(f)
		row := newBrokerRow(&b, leader, f)
		row.Needed = facts.NeededForMajority(b.ID)
		o.Brokers = append(o.Brokers, row)
	}
	o.traffic = all.traffic()
	return o, nil
}

// foldAlike shows a minor problem once if several brokers report it, as they all do for one client with a wrong token.
func foldAlike(causes []alarm.RootCause) []alarm.RootCause {
	out, first := causes[:0], map[string]int{}
	for _, c := range causes {
		if c.Severity <= alarm.Minor && strings.HasPrefix(c.Resource, "broker/") {
			if i, seen := first[c.Type]; seen {
				out[i].Consequences = append(append(out[i].Consequences, c.Condition), c.Consequences...)
				continue
			}
			first[c.Type] = len(out)
		}
		out = append(out, c)
	}
	return out
}

func newBrokerRow(b *client.BrokerStatus, leader protocol.BrokerID, f trafficRates) brokerRow {
	r := brokerRow{ID: b.ID, Listen: b.Listen, Admin: b.Admin, Zone: b.Zone, State: b.State.String(), Answers: b.Err == nil, Error: b.NotReady,
		Version: b.Version, UptimeMS: b.Uptime.Milliseconds(), Leads: b.Leading, Replicas: b.Replicas, Clients: b.Clients,
		DiskFree: b.DiskFree, DiskTotal: b.DiskTotal, LeadsMeta: b.ID == leader, Overload: health.ReportOverload(b.Overload), traffic: f.traffic()}
	r.Budgets = health.ReportBudgets(b.Budgets)
	if b.Err != nil {
		r.Error = phrase.Error(b.Err)
	}
	if !b.CertificateEnds.IsZero() {
		r.CertificateEnds = &b.CertificateEnds
	}
	return r
}
