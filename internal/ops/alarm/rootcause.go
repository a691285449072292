package alarm

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

// unreachable is the type of alarms about brokers that are dead or out of reach.
const unreachable = "broker_unreachable"

// overloaded is the type of alarms about brokers that hold publishers back.
const overloaded = "broker_overloaded"

// alarmTypes has findings that are stages of one fault; the type of others is their code.
var alarmTypes = map[string]string{
	"broker_dead": unreachable, "broker_no_answer": unreachable, "broker_cut_off": unreachable,
	"archive_failing": "archive", "archive_behind": "archive", "archive_foreign": "archive",
	"disk_filling": "disk_space", "disk_full": "disk_space",
	"certificate_ends": "certificate_expiry", "certificate_ended": "certificate_expiry",
	"ca_certificate_ends": "ca_certificate_expiry", "ca_certificate_ended": "ca_certificate_expiry",
	"client_ca_certificate_ends": "client_ca_certificate_expiry", "client_ca_certificate_ended": "client_ca_certificate_expiry",
	"listener_certificate_ends": "listener_certificate_expiry", "listener_certificate_ended": "listener_certificate_expiry",
	"credential_ends": "credential_expiry", "credential_ended": "credential_expiry",
	"client_certificate_ends": "client_certificate_expiry", "client_certificate_ended": "client_certificate_expiry",
}

// rootCauseTypes are the types that explain what else is wrong with a broker, and what others lack of it. The first that a broker has explains the rest.
var rootCauseTypes = []string{unreachable, "disk_hangs", "broker_starved", "broker_not_ready"}

// selfReported are the types that only their broker knows of, and that do not end with its process.
var selfReported = []string{"disk_space", "certificate_expiry", "damaged", "replica_offline", "clock_wrong"}

// majorCodes are warnings after which the next fault may stop something, or that stop some clients.
var majorCodes = []string{
	"broker_dead", "broker_no_answer", "broker_starved", "broker_not_ready", "broker_restarts", "link_down", "under_replicated", "too_few_replicas",
	"founder_missing", "metadata_last_straw", "metadata_single_voter", "disk_filling", "damaged", "replica_recovering", "many_clients", "open_to_all",
	"memory_low", "many_awake_replicas", "replicas_starting",
	string(protocol.ProblemRecordsLost), string(protocol.ProblemAlarmsSkipped), string(protocol.ProblemPartitionFull),
	"certificates_without_ca",
	"files_refused", "archive_behind",
	"many_mqtt_clients", string(protocol.ProblemMQTTMessagesDropped), overloaded, string(protocol.ProblemQueueFull),
}

func severityOf(f *health.Finding) Severity {
	switch {
	case f.Severity == health.Critical:
		return Critical
	case f.Severity == health.Info:
		return Warning
	case slices.Contains(majorCodes, f.Code):
		return Major
	}
	return Minor
}

// cause is a condition that nothing else explains, with what it explains.
type cause struct {
	Condition
	consequences []Condition
	affected     []string
	lingers      bool // it has just ended
}

// severity is that of the worst.
func (c *cause) severity() Severity {
	s := c.Severity
	for _, q := range c.consequences {
		s = max(s, q.Severity)
	}
	return s
}

// rootCauses returns what is wrong, with all that follows from something else under its cause. lingering are troubles that have just ended: they
// explain their aftermath, which is left out.
func rootCauses(found []health.Finding, lingering []Condition) []*cause {
	all := []*cause{}
	by := map[string]*cause{} // ID
	owed := map[*cause][]protocol.BrokerID{}
	for _, f := range found {
		if f.Code == string(protocol.ProblemNoWorkers) { // it is the normal state of a batch job between two runs
			continue
		}
		c := &cause{Condition: Condition{f.Resource, cmp.Or(alarmTypes[f.Code], f.Code), severityOf(&f), f.Text, f.ToDo}, affected: f.Affected}
		if same := by[c.ID()]; same != nil { // two stages at once, as of several certificates
			same.Severity = max(same.Severity, c.Severity)
			same.Text, same.ToDo = same.Text+" "+c.Text, same.ToDo+" "+c.ToDo
			same.affected = slices.Concat(same.affected, c.affected)
			continue
		}
		by[c.ID()], owed[c] = c, f.CausedBy
		all = append(all, c)
	}
	explains := map[string]*cause{} // resource
	for _, trouble := range rootCauseTypes {
		for _, c := range all {
			if c.Type == trouble && explains[c.Resource] == nil {
				explains[c.Resource] = c
			}
		}
		for _, l := range lingering {
			if l.Type == trouble && explains[l.Resource] == nil {
				explains[l.Resource] = &cause{Condition: l, lingers: true}
			}
		}
	}
	return slices.DeleteFunc(all, func(c *cause) bool {
		root := explainedBy(explains, owed[c])
		if slices.Contains(rootCauseTypes, c.Type) {
			root = explains[c.Resource]
		}
		if root == nil || root == c {
			return false
		}
		root.consequences = append(root.consequences, c.Condition)
		return true
	})
}

// explainedBy returns the first trouble of the brokers if all of them have one; one that lingers only if all do.
func explainedBy(explains map[string]*cause, ids []protocol.BrokerID) *cause {
	var first *cause
	for _, id := range ids {
		c := explains[health.BrokerResource(id)]
		if c == nil {
			return nil
		}
		if first == nil || first.lingers {
			first = c
		}
	}
	return first
}

// RootCause is a condition with the conditions that follow from it. Its severity is the highest among them.
type RootCause struct {
	Condition
	Consequences []Condition `json:"consequences,omitempty"`
}

// RootCauses groups and ranks findings as alarms do, the most severe first. It includes those that raise no alarm.
func RootCauses(found []health.Finding) []RootCause {
	out := []RootCause{}
	for _, c := range rootCauses(found, nil) {
		c.Severity = c.severity()
		out = append(out, RootCause{c.Condition, c.consequences})
	}
	for _, f := range found {
		if f.Code == string(protocol.ProblemNoWorkers) {
			out = append(out, RootCause{Condition: Condition{f.Resource, f.Code, severityOf(&f), f.Text, f.ToDo}})
		}
	}
	slices.SortStableFunc(out, func(a, b RootCause) int { return cmp.Compare(b.Severity, a.Severity) })
	return out
}
