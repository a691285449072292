package health

import (
	"fmt"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

// BudgetReport is the JSON form of a [client.BudgetUsage] in the tool and the console.
type BudgetReport struct {
	Name        string `json:"name"`
	Unit        string `json:"unit"`
	Limit       uint64 `json:"limit"`
	Used        uint64 `json:"used"`
	Waiting     uint64 `json:"waiting"`
	Denied      uint64 `json:"denied"`
	Largest     string `json:"largest"`
	LargestUsed uint64 `json:"largest_used"`
}

// ReportBudgets converts the budgets of a broker.
func ReportBudgets(all []client.BudgetUsage) []BudgetReport {
	return xslices.Map(all, func(u client.BudgetUsage) BudgetReport { return BudgetReport(u) })
}

// memory finds brokers that are short of memory.
func (c *Snapshot) memory() []Finding {
	const remedy = "Give the brokers more memory, or add brokers. See docs/limits.md, \"Replicas, streams and queues\"."
	var found []Finding
	for _, b := range c.responding() {
		low := b.MemoryLow
		for _, u := range b.Budgets {
			low = low || u.Name == "objects" && u.Used > u.Limit
			if u.Name == "awake_replicas" && u.Used >= u.Limit-u.Limit/10 {
				found = append(found, brokerFinding(b.ID, Warning, "many_awake_replicas", fmt.Sprintf("Broker %d has %d replicas in use, and wakes "+
					"no sleeping partition for a client beyond %d, or for a lookup of offsets beyond %d.", b.ID, u.Used, u.Limit, u.Limit-u.Limit/4), remedy))
			}
		}
		if low {
			found = append(found, brokerFinding(b.ID, Warning, "memory_low", fmt.Sprintf("Broker %d is short of memory, and may spend its "+
				"processors on garbage collection.", b.ID), remedy))
		}
	}
	return found
}
