package client

// BudgetUsage is the state of a resource that the clients of a broker share, such as memory or connections.
type BudgetUsage struct {
	Name        string
	Unit        string // of Limit, Used and LargestUsed; for example "bytes"
	Limit       uint64
	Used        uint64
	Waiting     uint64 // requests that wait for it, or connections that have not logged in
	Denied      uint64 // waits, refusals and revocations since the broker started
	Largest     string // the account that holds most
	LargestUsed uint64
}
