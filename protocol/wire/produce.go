package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// Append appends the encoded message to dst.
func (m *ProduceOpen) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *ProduceOpen) Decode(b []byte) error {
	*m = ProduceOpen{}
	return decode("ProduceOpen", b, m.fields)
}

func (m *ProduceOpen) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.ProducerEpoch)
	c.Bool(&m.Conditional)
	c.String(&m.IdempotencyKey)
	c.Bool(&m.Import)
	mpack.Uint(c, &m.MinEpoch)
	mpack.Uint(c, &m.Claim)
	mpack.Uint(c, &m.UnansweredMillis)
}

// Append appends the encoded message to dst.
func (m *ProduceOpenOK) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *ProduceOpenOK) Decode(b []byte) error {
	*m = ProduceOpenOK{}
	return decode("ProduceOpenOK", b, m.fields)
}

func (m *ProduceOpenOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Epoch)
	mpack.Uint(c, &m.NextSequence)
	mpack.Uint(c, &m.BatchBytes)
	mpack.Uint(c, &m.BatchRecords)
	mpack.Uint(c, &m.Producer)
	mpack.Optional(c, &m.Skipped, nested)
	c.Bool(&m.Digests)
}

// Append appends the encoded message to dst.
func (m *ProduceAck) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *ProduceAck) Decode(b []byte) error {
	*m = ProduceAck{}
	return decode("ProduceAck", b, m.fields)
}

func (m *ProduceAck) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.BaseSequence)
	mpack.Uint(c, &m.Count)
	mpack.Uint(c, &m.BaseOffset)
	mpack.Uint(c, &m.Epoch)
	c.Bool(&m.Duplicate)
	mpack.Uint(c, &m.Code)
	text(c, &m.Message, maxAckText)
	mpack.Uint(c, &m.Leader)
	mpack.Uint(c, &m.BatchBytes)
	mpack.Uint(c, &m.BatchRecords)
	mpack.Uint(c, &m.Rejected)
}
