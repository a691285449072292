package health

import (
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
