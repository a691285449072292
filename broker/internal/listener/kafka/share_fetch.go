package kafka

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxShareIDBytes bounds the ID and the rack of a share group's member.
const maxShareIDBytes = 255

// shareVerdicts translates the types of acknowledgement: gap, accept, release, reject and renew. Every acquired offset has
// a record here, so a gap is a record that the client could not read.
var shareVerdicts = [...]wire.Verdict{wire.VerdictReject, wire.VerdictAck, wire.VerdictNack, wire.VerdictReject, wire.VerdictExtend}

type shareAckBatch = kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch

func (c *conn) shareFetch(ctx context.Context, req *kmsg.ShareFetchRequest) *kmsg.ShareFetchResponse {
	if req.IsRenewAck && (req.MaxBytes != 0 || req.MinBytes != 0 || req.MaxRecords != 0 || req.MaxWaitMillis != 0) {
		return refuseShareFetch(req, refusef(kerr.InvalidRequest, "a request that renews locks cannot fetch records"))
	}
	return c.shareExchange(ctx, req, true)
}

// shareAcknowledge is a ShareFetch that neither fetches nor adds partitions to the session.
func (c *conn) shareAcknowledge(ctx context.Context, req *kmsg.ShareAcknowledgeRequest) *kmsg.ShareAcknowledgeResponse {
	resp := req.ResponseKind().(*kmsg.ShareAcknowledgeResponse)
	if req.ShareSessionEpoch == backend.ShareEpochOpen {
		resp.ErrorCode = kerr.InvalidShareSessionEpoch.Code
		return resp
	}
	fetch := &kmsg.ShareFetchRequest{
		GroupID: req.GroupID, MemberID: req.MemberID, ShareSessionEpoch: req.ShareSessionEpoch, IsRenewAck: req.IsRenewAck,
	}
	for _, t := range req.Topics {
		topic := kmsg.ShareFetchRequestTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			partition := kmsg.ShareFetchRequestTopicPartition{Partition: p.Partition}
			for _, b := range p.AcknowledgementBatches {
				partition.AcknowledgementBatches = append(partition.AcknowledgementBatches, shareAckBatch(b))
			}
			topic.Partitions = append(topic.Partitions, partition)
		}
		fetch.Topics = append(fetch.Topics, topic)
	}
	result := c.shareExchange(ctx, fetch, false)
	resp.ErrorCode, resp.ErrorMessage = result.ErrorCode, result.ErrorMessage
	resp.AcquisitionLockTimeoutMillis = result.AcquisitionLockTimeoutMillis
	for _, t := range result.Topics {
		topic := kmsg.ShareAcknowledgeResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.ShareAcknowledgeResponseTopicPartition{
				Partition: p.Partition, ErrorCode: p.AcknowledgeErrorCode, ErrorMessage: p.AcknowledgeErrorMessage,
				CurrentLeader: kmsg.ShareAcknowledgeResponseTopicPartitionCurrentLeader(p.CurrentLeader),
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	for _, e := range result.NodeEndpoints {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint(e))
	}
	return resp
}

func refuseShareFetch(req *kmsg.ShareFetchRequest, err error) *kmsg.ShareFetchResponse {
	return &kmsg.ShareFetchResponse{Version: req.Version, ErrorCode: shareGroupCode(err), ErrorMessage: errorMessage(err)}
}

func (c *conn) shareExchange(ctx context.Context, req *kmsg.ShareFetchRequest, fetches bool) *kmsg.ShareFetchResponse {
	r := &backend.ShareRequest{
		Member: nullToEmpty(req.MemberID), Epoch: req.ShareSessionEpoch, Acks: map[protocol.TopicPartition][]wire.Settlement{},
		MaxRecords: int(req.MaxRecords), MaxBytes: int(req.MaxBytes),
		MaxWait: min(time.Duration(req.MaxWaitMillis)*time.Millisecond, maxFetchWait),
	}
	resp := req.ResponseKind().(*kmsg.ShareFetchResponse)
	named := map[protocol.TopicPartition]error{} // with the fault of their acknowledgements, if any
	for _, t := range req.Topics {
		id, ours := c.server.topicID(t.TopicID)
		if !ours {
			resp.Topics = append(resp.Topics, unknownShareTopic(&t))
			continue
		}
		for _, p := range t.Partitions {
			tp := protocol.TopicPartition{Topic: id, Partition: protocol.Partition(p.Partition)}
			acks, err := appendShareAcks(r.Acks[tp], p.AcknowledgementBatches, req.IsRenewAck)
			if named[tp] = cmp.Or(named[tp], err); len(acks) > 0 {
				r.Acks[tp] = acks
			}
			if fetches {
				r.Add = append(r.Add, tp)
			}
		}
	}
	for _, t := range req.ForgottenTopicsData {
		id, _ := c.server.topicID(t.TopicID)
		for _, p := range t.Partitions {
			r.Forget = append(r.Forget, protocol.TopicPartition{Topic: id, Partition: protocol.Partition(p)})
		}
	}
	g, err := c.principal.ShareGroup(kafkaaccess.Read, nullToEmpty(req.GroupID))
	if err = cmp.Or(err, checkShareMember(r.Member)); err != nil {
		return refuseShareFetch(req, err)
	}
	if r.Epoch == backend.ShareEpochOpen && len(r.Acks) > 0 {
		return refuseShareFetch(req, refusef(kerr.InvalidRequest, "the request that opens a session cannot acknowledge records"))
	}
	result, err := g.Exchange(ctx, r)
	if err != nil {
		return refuseShareFetch(req, err)
	}
	c.fetched.reserved = result.Reserved
	for tp, err := range named {
		p := result.Partition(tp)
		p.AckErr = cmp.Or(err, p.AckErr)
	}
	c.fillShareResponse(resp, result)
	return resp
}

func checkShareMember(id string) error {
	if id == "" || len(id) > maxShareIDBytes {
		return refusef(kerr.InvalidRequest, "a member's ID must have 1 to %d bytes", maxShareIDBytes)
	}
	return nil
}

func unknownShareTopic(t *kmsg.ShareFetchRequestTopic) kmsg.ShareFetchResponseTopic {
	topic := kmsg.ShareFetchResponseTopic{TopicID: t.TopicID}
	for _, p := range t.Partitions {
		out := kmsg.ShareFetchResponseTopicPartition{Partition: p.Partition, ErrorCode: kerr.UnknownTopicID.Code, Records: []byte{}}
		if out.CurrentLeader.LeaderID, out.CurrentLeader.LeaderEpoch = -1, -1; len(p.AcknowledgementBatches) > 0 {
			out.AcknowledgeErrorCode = out.ErrorCode
		}
		topic.Partitions = append(topic.Partitions, out)
	}
	return topic
}

// appendShareAcks translates the acknowledgements of a partition. A batch has one type for all its offsets, or one for each.
func appendShareAcks(acks []wire.Settlement, batches []shareAckBatch, mayRenew bool) ([]wire.Settlement, error) {
	for _, b := range batches {
		var next int64
		if n := len(acks); n > 0 {
			next = int64(acks[n-1].From) + int64(acks[n-1].Count)
		}
		count, types := min(b.LastOffset-b.FirstOffset, math.MaxInt32)+1, int64(len(b.AcknowledgeTypes))
		if next < 0 || b.FirstOffset < next || b.LastOffset < b.FirstOffset || types != 1 && types != count {
			return nil, refusef(kerr.InvalidRequest, "acknowledgements must ascend, and have one type or one for each offset")
		}
		for i, t := range b.AcknowledgeTypes {
			if t < 0 || int(t) >= len(shareVerdicts) || shareVerdicts[t] == wire.VerdictExtend && !mayRenew {
				return nil, refusef(kerr.InvalidRequest, "the acknowledgement type %d is not valid in this request", t)
			}
			acks = append(acks, wire.Settlement{
				From: protocol.Offset(b.FirstOffset + int64(i)), Count: uint32(count / types), Verdict: shareVerdicts[t],
			})
		}
	}
	return acks, nil
}

func (c *conn) fillShareResponse(resp *kmsg.ShareFetchResponse, result *backend.ShareResponse) {
	resp.ThrottleMillis, resp.AcquisitionLockTimeoutMillis = throttleMillis(result.Throttle), int32(result.Lease.Milliseconds())
	redirect := redirector{c: c}
	if result.Reserved == 0 { // records do not wait for the election of another partition
		redirect.deadline = time.Now().Add(backend.MaxLeaderHold)
	}
	topics := map[protocol.TopicID][]kmsg.ShareFetchResponseTopicPartition{}
	for tp, p := range result.Partitions {
		out := kmsg.ShareFetchResponseTopicPartition{Partition: int32(tp.Partition), Records: []byte{}}
		if err := encodeShareJobs(&out, p); err != nil {
			out.Records, out.AcquiredRecords, p.Err = []byte{}, nil, err
		}
		out.ErrorCode, out.ErrorMessage = sharePartitionCode(p.Err), errorMessage(p.Err)
		out.AcknowledgeErrorCode, out.AcknowledgeErrorMessage = sharePartitionCode(p.AckErr), errorMessage(p.AckErr)
		switch out.ErrorCode {
		case kerr.RequestTimedOut.Code: // the Java client would throw an exception
			out.ErrorCode = kerr.NotLeaderForPartition.Code
		case kerr.UnknownServerError.Code, kerr.InvalidRequest.Code, kerr.PolicyViolation.Code: // clients show only the code
			c.server.warn("a share consumer cannot use its subscription", "remote", c.remote, "client", c.clientID,
				"partition", tp, "error", p.Err)
		}
		leader, code := &out.CurrentLeader, cmp.Or(out.ErrorCode, out.AcknowledgeErrorCode)
		leader.LeaderID, leader.LeaderEpoch = redirect.leader(backend.TopicRef{ID: tp.Topic}, out.Partition, code)
		topics[tp.Topic] = append(topics[tp.Topic], out)
	}
	for id, partitions := range topics {
		resp.Topics = append(resp.Topics, kmsg.ShareFetchResponseTopic{TopicID: c.server.topicUUID(id), Partitions: partitions})
	}
	for _, e := range redirect.endpoints {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareFetchResponseNodeEndpoint(e))
	}
}

func sharePartitionCode(err error) int16 {
	if errors.Is(err, protocol.ErrTopicNotFound) {
		return kerr.UnknownTopicID.Code
	}
	return shareTopicCode(err)
}

// encodeShareJobs writes only the leased records. Clients need them in the order of their offsets, whatever their priority.
func encodeShareJobs(out *kmsg.ShareFetchResponseTopicPartition, p *backend.SharePartition) (err error) {
	if len(p.Jobs) == 0 {
		return nil
	}
	slices.SortFunc(p.Jobs, func(a, b backend.ShareJob) int { return cmp.Compare(a.Offset, b.Offset) })
	builder := batch.NewBuilder(batch.None)
	var native []byte
	for i, j := range p.Jobs {
		offset, count := int64(j.Offset), int16(min(j.Attempt, math.MaxInt16))
		if n := len(out.AcquiredRecords) - 1; n >= 0 && out.AcquiredRecords[n].LastOffset == offset-1 && out.AcquiredRecords[n].DeliveryCount == count {
			out.AcquiredRecords[n].LastOffset++
		} else {
			out.AcquiredRecords = append(out.AcquiredRecords, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
				FirstOffset: offset, LastOffset: offset, DeliveryCount: count,
			})
		}
		if err := builder.Add(j.Record); err != nil {
			return err
		}
		if i+1 < len(p.Jobs) && p.Jobs[i+1].Offset == j.Offset+1 && p.Jobs[i+1].Source == j.Source {
			continue
		}
		first := j.Offset + 1 - protocol.Offset(builder.Len())
		if native, err = builder.Build(native[:0], 0, 0, 0); err != nil {
			return err
		}
		batch.Stamp(native, first, j.Source.Epoch, j.Source.AppendTime)
		if out.Records, err = batch.AppendKafkaTyped(out.Records, native, p.LogAppendTime, conditionHeaders...); err != nil {
			return err
		}
		builder.Reset()
	}
	return nil
}
