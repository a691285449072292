package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// BudgetUsage is the state of a resource that the clients of a broker share.
type BudgetUsage struct {
	Name        string
	Unit        string
	Limit       uint64
	Used        uint64
	Waiting     uint64 // requests that wait for it, or connections that have not logged in
	Denied      uint64 // waits, refusals and revocations since the broker started
	Largest     string // the account that holds most
	LargestUsed uint64
}

func (m *BudgetUsage) fields(c *mpack.Codec) {
	c.String(&m.Name)
	c.String(&m.Unit)
	mpack.Uint(c, &m.Limit)
	mpack.Uint(c, &m.Used)
	mpack.Uint(c, &m.Waiting)
	mpack.Uint(c, &m.Denied)
	c.String(&m.Largest)
	mpack.Uint(c, &m.LargestUsed)
}
