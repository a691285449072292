package consumetest

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/trunkline/trunkline/protocol/batch"
)

// AsKafka returns a native batch as if a Kafka producer had sent it with gzip. It keeps the producer and the sequence.
func AsKafka(native []byte) []byte {
	const lengthAt, crcAt, attributesAt, recordsAt = 8, 17, 21, 61
	h, headerErr := batch.ParseHeader(native)
	plain, err := batch.AppendKafka(nil, native)
	if err = errors.Join(headerErr, err); err != nil {
		panic(err)
	}
	out := bytes.NewBuffer(plain[:recordsAt:recordsAt])
	w := gzip.NewWriter(out)
	_, _ = w.Write(plain[recordsAt:]) // a bytes.Buffer never fails
	_ = w.Close()
	k, be := out.Bytes(), binary.BigEndian
	be.PutUint32(k[lengthAt:], uint32(len(k)-lengthAt-4))
	be.PutUint16(k[attributesAt:], 1)
	be.PutUint32(k[crcAt:], crc32.Checksum(k[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	b, err := batch.FromKafka(nil, k, batch.KafkaOptions{})
	if err != nil {
		panic(err)
	}
	batch.SetProducer(b, h.Producer, h.ProducerEpoch, h.BaseSequence)
	return b
}
