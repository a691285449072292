package kafka

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The broker chooses producer and member IDs at random, so inputs hold these placeholders instead.
const fuzzProducer = 0x50524f4455434552

var fuzzMember = strings.Repeat("M", len("raw-00000000-0000-0000-0000-000000000000"))

// FuzzRequests sends three requests of any kind through the listener, the backend, the coordinators and the partitions'
// state machines. Group "t" has a member, and the transactional ID "x" has an open transaction. Whatever the requests
// contain, nothing may panic, every response must decode, the connection must end with its client, its memory must be
// released, and a consumer must be able to read whatever was appended.
func FuzzRequests(f *testing.F) {
	for _, requests := range fuzzSeeds() {
		var encoded [3][]byte
		for i, req := range requests {
			encoded[i] = encodeRequest(req, 0)[4:]
		}
		f.Add(false, encoded[0], encoded[1], encoded[2])
		if len(requests) > 1 {
			f.Add(true, encoded[0], encoded[1], encoded[2])
		}
	}
	f.Fuzz(func(t *testing.T, compacted bool, first, second, third []byte) {
		requests := slices.DeleteFunc([][]byte{first, second, third}, func(r []byte) bool { return len(r) == 0 })
		bubble := synctest.Test
		if slices.ContainsFunc(requests, func(r []byte) bool { return slices.ContainsFunc(batchesOf(r), usesZstd) }) {
			bubble = simulate // which is too slow for every input
		}
		var fetched kmsg.FetchResponseTopicPartition
		bubble(t, func(t *testing.T) { fetched = fuzzConversation(t, compacted, requests) })
		decodeFetched(t, fetched, fetched.LogStartOffset)
	})
}

// fuzzConversation returns what a consumer fetches after the requests.
func fuzzConversation(t *testing.T, compacted bool, requests [][]byte) kmsg.FetchResponseTopicPartition {
	x := newTransactor(t, true, compacted)
	x.write("open")
	joined := roundTrip[*kmsg.JoinGroupResponse](x.conn, fuzzJoin(""))
	require.Len(t, joined.MemberID, len(fuzzMember))
	x.conn.Close()

	c, received := x.dial(), make(chan []byte, 1)
	go func() {
		responses, _ := io.ReadAll(c)
		received <- responses
	}()
	var stream []byte
	for i, r := range requests {
		r = bytes.ReplaceAll(r, binary.BigEndian.AppendUint64(nil, fuzzProducer), binary.BigEndian.AppendUint64(nil, uint64(x.id)))
		r = bytes.ReplaceAll(r, []byte(fuzzMember), []byte(joined.MemberID))
		if len(r) >= 8 {
			binary.BigEndian.PutUint32(r[4:], uint32(i))
		}
		for _, b := range batchesOf(r) { // Mutations would otherwise get no further than the checksum.
			binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
		}
		stream = append(binary.BigEndian.AppendUint32(stream, uint32(len(r))), r...)
	}
	go c.Write(stream)
	time.Sleep(time.Second)
	synctest.Wait() // Closing would cut off a response that is due at this moment.
	c.Close()
	requireResponsesDecode(t, requests, <-received)

	start, _ := x.replica(0).Bounds()
	reader, fetch := x.dial(), x.fetchRequest(int64(start))
	fetch.MinBytes = 0
	fetched := fetchedBy(roundTrip[kmsg.Response](reader, fetch))[0]
	reader.Close()
	// A request that has started to change something may outlive its client until its own timeout.
	for waited := time.Duration(0); waited == 0 || waited <= maxAdminTimeout && len(x.server.all()) > 0; waited += time.Second {
		time.Sleep(time.Second)
	}
	require.Empty(t, x.server.all())
	require.Zero(t, x.failures(reasonPanic))
	require.Zero(t, x.memoryInUse())
	return fetched
}

// requireResponsesDecode expects each correlation ID to be the index of its request.
func requireResponsesDecode(t *testing.T, requests [][]byte, stream []byte) {
	for previous := -1; len(stream) > 0; {
		end := 4 + binary.BigEndian.Uint32(stream)
		index, body := int(binary.BigEndian.Uint32(stream[4:])), stream[8:end]
		require.Greater(t, index, previous)
		previous, stream = index, stream[end:]
		resp := kmsg.ResponseForKey(int16(binary.BigEndian.Uint16(requests[index])))
		resp.SetVersion(int16(binary.BigEndian.Uint16(requests[index][2:])))
		switch key := kmsg.Key(resp.Key()); {
		case key == kmsg.SASLHandshake && resp.GetVersion() == 0: // tokens without a header follow
			return
		case key == kmsg.ApiVersions && body[1] != 0: // a refusal may have version 0
			continue
		case key != kmsg.ApiVersions && resp.IsFlexible():
			body = body[1:]
		}
		require.NoError(t, resp.ReadFrom(body))
	}
}

// batchesOf returns the record batches within an encoded request, without copying them.
func batchesOf(request []byte) (batches [][]byte) {
	if len(request) < 8 || binary.BigEndian.Uint16(request) != uint16(kmsg.Produce) || binary.BigEndian.Uint16(request[2:]) > 13 {
		return nil
	}
	req, _, err := (&api{key: kmsg.Produce.Int16()}).decode(int16(request[3]), request[8:])
	if err != nil {
		return nil
	}
	for _, topic := range req.(*kmsg.ProduceRequest).Topics {
		for _, p := range topic.Partitions {
			if len(p.Records) > posAttributes {
				batches = append(batches, p.Records)
			}
		}
	}
	return batches
}

func usesZstd(batch []byte) bool {
	return kgo.CompressionCodecType(batch[posAttributes]&7) == kgo.CodecZstd
}

func fuzzJoin(member string) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{
		Version: 3, Group: "t", MemberID: member, SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 100, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}).AppendTo(nil)}},
	}
}

// fuzzSeeds returns each kind of request alone, and conversations that succeed.
func fuzzSeeds() (seeds [][]kmsg.Request) {
	record := kmsg.Record{Key: []byte("key"), Value: []byte("value"), Headers: []kmsg.Header{{Key: "name", Value: []byte("text")}}}
	plain := kafkaBatch(noProducer, record, record)
	for _, a := range apis() {
		seeds = append(seeds, []kmsg.Request{sample(a.key, a.min, plain)}, []kmsg.Request{sample(a.key, a.max, plain)})
	}
	produce := func(batch []byte, id *string) kmsg.Request {
		return &kmsg.ProduceRequest{Version: 12, TransactionID: id, Acks: -1, TimeoutMillis: 500, Topics: []kmsg.ProduceRequestTopic{{
			Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}},
		}}}
	}
	fetch := &kmsg.FetchRequest{Version: 12, ReplicaID: -1, MaxBytes: 1 << 20, IsolationLevel: 1, Topics: []kmsg.FetchRequestTopic{{
		Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: -1, LastFetchedEpoch: -1, PartitionMaxBytes: 1 << 20}},
	}}}
	search := &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
		Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1}},
	}}}
	trim := &kmsg.DeleteRecordsRequest{TimeoutMillis: 100, Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}},
	}}}
	for _, codec := range []kgo.CompressionCodec{kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		seeds = append(seeds, []kmsg.Request{produce(compressed(plain, codec), nil), search, fetch})
	}
	x := &transactor{kip890: true, producerState: producerState{id: fuzzProducer, sequence: 1}}
	transactional := kafkaBatch(x.producerState, record)
	transactional[posAttributes] |= 1 << 4
	sync := &kmsg.SyncGroupRequest{
		Version: 3, Group: "t", Generation: 1, MemberID: fuzzMember,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: fuzzMember, MemberAssignment: []byte("all")}},
	}
	commit := &kmsg.OffsetCommitRequest{Version: 8, Group: "t", Generation: 1, MemberID: fuzzMember, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}},
	}}}
	leave := &kmsg.LeaveGroupRequest{Group: "t", MemberID: fuzzMember}
	return append(seeds,
		[]kmsg.Request{produce(kafkaBatch(producerState{id: 7}, record), nil), produce(plain, nil), search},
		[]kmsg.Request{produce(transactional, new("x")), x.endRequest(true), fetch},
		[]kmsg.Request{produce(plain, nil), x.endRequest(false), fetch},
		[]kmsg.Request{x.endRequest(false), trim, fetch},
		[]kmsg.Request{x.offsetRequest(-1), x.endRequest(true), &kmsg.OffsetFetchRequest{Version: 7, Group: "g", RequireStable: true}},
		[]kmsg.Request{sync, commit, &kmsg.HeartbeatRequest{Group: "t", Generation: 1, MemberID: fuzzMember}},
		[]kmsg.Request{fuzzJoin(fuzzMember), leave, &kmsg.DeleteGroupsRequest{Groups: []string{"t"}}},
	)
}

// compressed returns a batch with its records compressed, and without a valid checksum.
func compressed(plain []byte, codec kgo.CompressionCodec) []byte {
	const headerBytes = 61
	compressor, _ := kgo.DefaultCompressor(codec)
	records, kind := compressor.Compress(new(bytes.Buffer), plain[headerBytes:])
	b := slices.Concat(plain[:headerBytes], records)
	b[posAttributes] |= byte(kind)
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	return b
}
