package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/protocol/wire"
)

func listOffsetsRequest(timestamps ...int64) *kmsg.ListOffsetsRequest {
	req := &kmsg.ListOffsetsRequest{Version: 11, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t"}}}
	for _, ms := range timestamps {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ListOffsetsRequestTopicPartition{CurrentLeaderEpoch: -1, Timestamp: ms})
	}
	return req
}

func listOffsetOf(c *rawConn, ms int64) kmsg.ListOffsetsResponseTopicPartition {
	return roundTrip[*kmsg.ListOffsetsResponse](c, listOffsetsRequest(ms)).Topics[0].Partitions[0]
}

func epochEndOf(c *rawConn, current, epoch int32) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	return roundTrip[*kmsg.OffsetForLeaderEpochResponse](c, &kmsg.OffsetForLeaderEpochRequest{Version: 4, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
		Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: current, LeaderEpoch: epoch}},
	}}}).Topics[0].Partitions[0]
}

func deleteRecordsBefore(c *rawConn, offset int64) kmsg.DeleteRecordsResponseTopicPartition {
	return roundTrip[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Version: 2, Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: offset}},
	}}}).Topics[0].Partitions[0]
}

func timedBatch(timestamps ...int64) []byte {
	records := make([]kmsg.Record, len(timestamps))
	for i, ms := range timestamps {
		records[i].TimestampDelta64 = ms
	}
	return kafkaBatch(noProducer, records...)
}

func TestListOffsets(t *testing.T) {
	w := newWorld(t, nil)
	c := w.dial()
	want := func(ms, offset, timestamp int64) {
		t.Helper()
		r := listOffsetOf(c, ms)
		require.Equal(t, []int64{0, offset, timestamp}, []int64{int64(r.ErrorCode), r.Offset, r.Timestamp})
	}
	want(maxTimestamp, -1, -1)
	want(0, -1, -1)
	w.mustProduce(c, 0, timedBatch(10, 90, 20))
	w.mustProduce(c, 0, timedBatch(50, 30, 50))
	want(latestTimestamp, 6, -1)
	want(earliestTimestamp, 0, -1)
	want(latestTieredTimestamp, -1, -1)
	want(pendingUploadTimestamp, -1, -1)
	want(maxTimestamp, 1, 90)
	want(20, 1, 90)
	want(91, -1, -1)

	require.EqualValues(t, 2, deleteRecordsBefore(c, 2).LowWatermark)
	w.audit.RequireOne(t, "delete_records | topic t: partition 0 before offset 2 | ok")
	want(earliestLocalTimestamp, 2, -1)
	want(maxTimestamp, 3, 50)
	want(0, 2, 20)

	old := listOffsetsRequest(maxTimestamp)
	old.Version = 6
	for req, want := range map[*kmsg.ListOffsetsRequest]error{
		old: kerr.UnsupportedVersion, listOffsetsRequest(-7): kerr.UnsupportedVersion, listOffsetsRequest(1, 2): kerr.InvalidRequest,
	} {
		requireKafkaError(t, want, roundTrip[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0].ErrorCode)
	}
}

func TestListOffsetsAnswersAnOlderEpoch(t *testing.T) {
	w := newWorld(t, nil)
	c, part := w.dial(), w.replica(0)
	part.Fill(3, 1, 1)
	part.Lose()
	part.Lead()
	inEpoch := func(epoch int32) kmsg.ListOffsetsResponseTopicPartition {
		req := listOffsetsRequest(latestTimestamp)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = epoch
		return roundTrip[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
	}
	require.EqualValues(t, 3, inEpoch(1).Offset)
	requireKafkaError(t, kerr.UnknownLeaderEpoch, inEpoch(3).ErrorCode)
}

func TestOffsetForLeaderEpoch(t *testing.T) {
	w := newWorld(t, nil)
	c, part := w.dial(), w.replica(0)
	part.Fill(3, 1, 1)
	part.Lose()
	part.Lead()
	require.Equal(t, kmsg.OffsetForLeaderEpochResponseTopicPartition{LeaderEpoch: 1, EndOffset: 3}, epochEndOf(c, 2, 1))
	require.Equal(t, kmsg.OffsetForLeaderEpochResponseTopicPartition{LeaderEpoch: -1, EndOffset: -1}, epochEndOf(c, 2, 3))
	requireKafkaError(t, kerr.FencedLeaderEpoch, epochEndOf(c, 1, 1).ErrorCode)
	requireKafkaError(t, kerr.UnknownLeaderEpoch, epochEndOf(c, 3, 1).ErrorCode)
}

func TestDeleteRecords(t *testing.T) {
	w := newWorld(t, nil)
	c := w.dial()
	w.replica(0).Fill(3, 2, 1)
	for _, offset := range []int64{7, -2} {
		r := deleteRecordsBefore(c, offset)
		requireKafkaError(t, kerr.OffsetOutOfRange, r.ErrorCode)
		require.EqualValues(t, -1, r.LowWatermark)
	}
	require.EqualValues(t, 3, deleteRecordsBefore(c, 3).LowWatermark)
	require.EqualValues(t, 3, deleteRecordsBefore(c, 1).LowWatermark)
	require.EqualValues(t, 6, deleteRecordsBefore(c, -1).LowWatermark)
	w.configureTopic(wire.TopicConfig{Compacted: true})
	requireKafkaError(t, kerr.PolicyViolation, deleteRecordsBefore(c, 0).ErrorCode)
}
