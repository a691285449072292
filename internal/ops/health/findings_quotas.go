package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// maxAccounts bounds the accounts that get a finding of their own for reaching a quota.
const maxAccounts = 20

// reachedQuotas finds accounts that their quota holds back. That is no warning, because the quota works as intended.
func (c *Snapshot) reachedQuotas() (found []Finding) {
	type reached struct {
		limits map[string][]protocol.BrokerID
		since  time.Duration
	}
	accounts := map[string]*reached{}
	for _, b := range c.responding() {
		for _, q := range b.Quotas {
			if accounts[q.Account] == nil {
				accounts[q.Account] = &reached{limits: map[string][]protocol.BrokerID{}}
			}
			a, limit := accounts[q.Account], describeLimit(q)
			a.limits[limit], a.since = append(a.limits[limit], b.ID), max(a.since, q.For)
		}
	}
	const code, toDo = "quota_reached", "If this load is intended, raise the quota in the console or with `trunkline access quota`."
	for i, name := range slices.Sorted(maps.Keys(accounts)) {
		if i == maxAccounts {
			return append(found, clusterFinding(Info, code, fmt.Sprintf("Quotas are holding back %s.", phrase.Plural(len(accounts)-i, "more account")), toDo))
		}
		var limits []string
		for _, limit := range slices.Sorted(maps.Keys(accounts[name].limits)) {
			limits = append(limits, limit+" on "+phrase.Brokers(accounts[name].limits[limit]))
		}
		text := fmt.Sprintf("The clients of %s have been held back by its quota for %v: %s.", name, accounts[name].since.Round(time.Second), strings.Join(limits, "; "))
		found = append(found, Finding{Severity: Info, Code: code, Text: text, ToDo: toDo, Resource: "identity/" + name})
	}
	return found
}

func describeLimit(q client.ReachedQuota) string {
	if direction, ok := strings.CutSuffix(q.Limit, "bytes_per_second"); ok {
		return phrase.Size(q.Value) + " per second" + map[string]string{"publish_": " published", "consume_": " consumed"}[direction]
	}
	return fmt.Sprint(q.Value, " ", strings.ReplaceAll(q.Limit, "_", " "))
}
