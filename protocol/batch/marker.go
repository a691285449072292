package batch

import "encoding/binary"

// MarkerSize is the size of a batch that [AppendMarker] builds.
const MarkerSize = kafkaStart + kafkaHeaderSize + 17

// AppendMarker appends the control batch that ends a Kafka producer's transaction in a partition. It takes one offset,
// and has the producer, its epoch and the stamp of h. The append time is also its timestamp.
func AppendMarker(dst []byte, h *Header, commit bool) []byte {
	// The key is a version and the type, and the value is a version and the coordinator's epoch.
	record := Record{Key: make([]byte, 4), Value: make([]byte, 6), Timestamp: h.AppendTime}
	if commit {
		record.Key[3] = 1
	}
	be, start := binary.BigEndian, len(dst)
	w := newKafkaWriter(append(dst, make([]byte, kafkaStart)...), h)
	w.add(h.BaseOffset, &record)
	dst = w.finish(h.BaseOffset + 1)
	k := dst[start+kafkaStart:]
	be.PutUint32(dst[start+HeaderSize:], uint32(len(k)-kafkaHeaderSize))
	be.PutUint16(k[kafkaPosAttributes:], kafkaTransactional|kafkaControl)
	be.PutUint64(k[kafkaPosProducer:], uint64(h.Producer))
	be.PutUint16(k[kafkaPosProducerEpoch:], uint16(h.ProducerEpoch))
	sealKafka(k)
	writeHeader(dst[start:], &Header{
		Kafka: true, Transactional: true, Control: true, BaseOffset: h.BaseOffset, Count: 1, Epoch: h.Epoch, AppendTime: h.AppendTime,
		Producer: h.Producer, ProducerEpoch: h.ProducerEpoch, FirstTimestamp: h.AppendTime, MaxTimestamp: h.AppendTime,
	})
	return dst
}

// Commits reports whether the marker b, which has passed [Check], ends its transaction with a commit.
func Commits(b []byte) bool {
	const posType = MarkerSize - 9 // the value with its length, and the number of headers, follow it
	return len(b) == MarkerSize && b[posType] == 1
}

// SentSize returns the size of a batch as its producer sent it, which is what Kafka counts towards a segment.
func (h *Header) SentSize() uint64 {
	if h.Kafka {
		return uint64(h.Length) - kafkaStart
	}
	return uint64(h.Length)
}
