package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// AlterSubscription moves or deletes cursors of a subscription on partitions that the addressed broker leads. Each partition is answered for
// itself. One where consumers are connected is refused with protocol.CodeInUse.
type AlterSubscription struct {
	Topic        protocol.TopicID
	Subscription string
	Cursors      []AlterCursor
	DryRun       bool // change nothing, and answer what would be
}

// AlterCursor says what is to become of the cursor on one partition.
type AlterCursor struct {
	Partition protocol.Partition
	Delete    bool // else it is moved, or created, and its consumers begin at To
	To        From
	// Exclusive makes a shared subscription exclusive where it is. To is its cursor then, for brokers that do not know the field.
	Exclusive bool
	// Skip makes the seek of a shared subscription go only forward, and keeps the state of the messages after To.
	Skip bool
}

// AlteredSubscription answers AlterSubscription, in the order of its Cursors.
type AlteredSubscription struct {
	Cursors []AlteredCursor
}

// AlteredCursor is the cursor on one partition. With an error it stayed as it was, unless the code leaves the outcome open.
type AlteredCursor struct {
	Partition protocol.Partition
	Existed   bool            // there was a cursor, at From
	From      protocol.Offset // records below were acknowledged
	To        protocol.Offset // where it is now, within the log; 0 if it was deleted
	Code      protocol.Code   // 0: done
	Message   string
	Again     uint64 // of a shared subscription: messages from To on that were final and are delivered again
}

// SubscriptionPolicy reads or replaces the policy that the metadata holds for a shared subscription. Any broker answers it.
type SubscriptionPolicy struct {
	Topic        protocol.TopicID
	Subscription string
	Set          *Policy // nil: change nothing
}

// SubscriptionPolicyOK answers SubscriptionPolicy.
type SubscriptionPolicyOK struct {
	Policy Policy // all zero if none was set
}

func (m *SubscriptionPolicy) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	mpack.Optional(c, &m.Set, nested)
}

func (m *SubscriptionPolicyOK) fields(c *mpack.Codec) { c.Message(m.Policy.fields) }

func (m *AlterSubscription) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	mpack.Slice(c, &m.Cursors, protocol.MaxPartitions, nested)
	c.Bool(&m.DryRun)
}

func (m *AlterCursor) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Delete)
	c.Message(m.To.fields)
	c.Bool(&m.Exclusive)
	c.Bool(&m.Skip)
}

func (m *AlteredSubscription) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Cursors, protocol.MaxPartitions, nested)
}

func (m *AlteredCursor) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Existed)
	mpack.Uint(c, &m.From)
	mpack.Uint(c, &m.To)
	mpack.Uint(c, &m.Code)
	c.String(&m.Message)
	mpack.Uint(c, &m.Again)
}
