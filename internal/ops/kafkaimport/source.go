package kafkaimport

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trunkline/trunkline/protocol/batch"
)

// fetchBytes bounds a fetch, unless its first batch is larger.
const fetchBytes = 1 << 20

// The positions of fields in a Kafka batch. The length counts from posEpoch.
const posLength, posEpoch, posMagic = 8, 12, 16

// Source says how to reach the Kafka cluster.
type Source struct {
	Brokers   []string
	TLS       *tls.Config // nil for plain text
	Mechanism string      // of SASL; empty for none
	User      string
	// Password returns the password or the bearer token. It is called for each login, so that a token can be renewed.
	Password func() (string, error)
	// Dial replaces the network and TLS, unless it is nil.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

func (s *Source) connect() (*kgo.Client, error) {
	opts := []kgo.Opt{kgo.SeedBrokers(s.Brokers...), kgo.ClientID("trunkline-import"), kgo.MetadataMinAge(roundPause / 2), kgo.RetryTimeout(5 * time.Second)}
	if s.Dial != nil {
		opts = append(opts, kgo.Dialer(s.Dial))
	} else if s.TLS != nil {
		opts = append(opts, kgo.DialTLSConfig(s.TLS))
	}
	withScram := func(context.Context) (scram.Auth, error) {
		password, err := s.Password()
		return scram.Auth{User: s.User, Pass: password}, err
	}
	switch strings.ToUpper(s.Mechanism) {
	case "":
	case "SCRAM-SHA-256":
		opts = append(opts, kgo.SASL(scram.Sha256(withScram)))
	case "SCRAM-SHA-512":
		opts = append(opts, kgo.SASL(scram.Sha512(withScram)))
	case "PLAIN":
		opts = append(opts, kgo.SASL(plain.Plain(func(context.Context) (plain.Auth, error) {
			password, err := s.Password()
			return plain.Auth{User: s.User, Pass: password}, err
		})))
	case "OAUTHBEARER":
		opts = append(opts, kgo.SASL(oauth.Oauth(func(context.Context) (oauth.Auth, error) {
			token, err := s.Password()
			return oauth.Auth{Token: token}, err
		})))
	default:
		return nil, fmt.Errorf("the SASL mechanism %q is not PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER", s.Mechanism)
	}
	return kgo.NewClient(opts...)
}

// metadata bypasses the client's cache. Without names, it returns all topics.
func (im *Importer) metadata(ctx context.Context, names ...string) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, im.kafka)
	if err != nil {
		return nil, fmt.Errorf("read Kafka's metadata: %w", err)
	}
	return resp, nil
}

// fetched holds the committed records of a range of offsets.
type fetched struct {
	records []*kgo.Record
	next    int64 // the end of the range
	epoch   int32 // of the leader that wrote the offset before next, or -1
}

var errNoProgress = errors.New("the source has returned no records")

// fetch reads from an offset below the last stable one. Only the leader of p.epoch answers, so a change of leaders, which
// may truncate the log, cannot go unnoticed.
func (im *Importer) fetch(ctx context.Context, p *partition, from int64) (fetched, error) {
	req, asked := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	asked.Partition, asked.CurrentLeaderEpoch, asked.FetchOffset, asked.PartitionMaxBytes = p.number, p.epoch, from, fetchBytes
	req.IsolationLevel, req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 1, 1, fetchBytes, 500
	req.Topics = []kmsg.FetchRequestTopic{{Topic: p.topic.name, TopicID: p.topic.id, Partitions: []kmsg.FetchRequestTopicPartition{asked}}}
	resp, err := req.RequestWith(ctx, im.kafka.Broker(int(p.leader)))
	for err == nil && resp.ThrottleMillis > 0 && len(resp.Topics) == 0 { // the client waits for as long as the quota asks
		resp, err = req.RequestWith(ctx, im.kafka.Broker(int(p.leader)))
	}
	if err != nil {
		return fetched{}, err
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return fetched{}, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errNoProgress)
	}
	return im.decode(ctx, p, from, &resp.Topics[0].Partitions[0])
}

// decode returns the committed records in the answer to a fetch.
func (im *Importer) decode(ctx context.Context, p *partition, from int64, raw *kmsg.FetchResponseTopicPartition) (fetched, error) {
	got, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from, IsolationLevel: kgo.ReadCommitted()}, raw, im.decompressor, nil)
	if got.Err == nil {
		got.Err = im.restoreTimestamps(raw.RecordBatches, got.Records)
	}
	switch {
	case got.Err != nil && raw.ErrorCode == 0:
		return fetched{}, fatalf("the source's records after offset %d cannot be read: %w", from, got.Err)
	case got.Err != nil:
		return fetched{}, got.Err
	case next <= from && p.topic.quiet && p.topic.compacted && len(raw.RecordBatches) == 0 && raw.LastStableOffset >= p.stable:
		// The cleaner has left nothing of the last batches. A new leader also returns nothing, but its stable offset lags.
		return fetched{next: p.stable, epoch: -1}, nil
	case next <= from:
		return fetched{}, errNoProgress
	case next > p.stable && p.topic.compacted:
		next, got.Records = p.stable, slices.DeleteFunc(got.Records, func(r *kgo.Record) bool { return r.Offset >= p.stable })
	}
	return fetched{got.Records, next, epochBefore(raw.RecordBatches, next)}, im.throttle(ctx, len(raw.RecordBatches))
}

// restoreTimestamps corrects the timestamps beyond the year 2262, which overflow in franz-go. They come from producers
// that use microseconds or nanoseconds, which Kafka accepted by default before release 4.0.
func (im *Importer) restoreTimestamps(batches []byte, records []*kgo.Record) error {
	const limit, codecMask = math.MaxInt64 / int64(time.Millisecond), 7
	for ; len(batches) > posMagic; batches = afterBatch(batches) {
		var b kmsg.RecordBatch
		if batches[posMagic] != 2 || b.ReadFrom(batches) != nil || b.MaxTimestamp <= limit { // the last may be incomplete
			continue
		}
		rest, err := im.decompressor.Decompress(b.Records, kgo.CompressionCodecType(b.Attributes&codecMask))
		if err != nil {
			return err
		}
		for len(rest) > 0 {
			var r kmsg.Record
			length, n := binary.Varint(rest)
			if n <= 0 || length < 0 || length > int64(len(rest)-n) || r.ReadFrom(rest) != nil {
				return fmt.Errorf("the batch at offset %d is malformed", b.FirstOffset)
			}
			rest = rest[n+int(length):]
			i, kept := slices.BinarySearchFunc(records, b.FirstOffset+int64(r.OffsetDelta), func(r *kgo.Record, o int64) int { return cmp.Compare(r.Offset, o) })
			if kept {
				records[i].Timestamp = time.UnixMilli(b.FirstTimestamp + r.TimestampDelta64)
			}
		}
	}
	return nil
}

func afterBatch(batches []byte) []byte {
	return batches[min(int64(len(batches)), posEpoch+int64(binary.BigEndian.Uint32(batches[posLength:]))):]
}

// epochBefore returns the leader epoch of the last Kafka batch that begins below an offset, or -1.
func epochBefore(batches []byte, offset int64) int32 {
	be, epoch := binary.BigEndian, int32(-1)
	for len(batches) > posMagic && int64(be.Uint64(batches)) < offset {
		if epoch = -1; batches[posMagic] == 2 {
			epoch = int32(be.Uint32(batches[posEpoch:]))
		}
		batches = afterBatch(batches)
	}
	return epoch
}

// throttle waits until the limit allows some bytes.
func (im *Importer) throttle(ctx context.Context, bytes int) error {
	im.fetchedBytes.Add(int64(bytes))
	for ; im.limiter != nil && bytes > 0; bytes -= im.limiter.Burst() {
		if err := im.limiter.WaitN(ctx, min(bytes, im.limiter.Burst())); err != nil {
			return err
		}
	}
	return nil
}

// checkHistory makes sure that the source's leader still has what was copied. Offsets alone would not tell, because a
// truncated log grows again (KIP-320).
func (im *Importer) checkHistory(ctx context.Context, p *partition) error {
	if p.checkedEpoch == p.epoch && p.end >= p.next() {
		return nil
	}
	shared := p.end
	if epoch := int32(p.position.SourceEpoch) - 1; epoch >= 0 && p.epoch >= 0 {
		req := kmsg.NewPtrOffsetForLeaderEpochRequest()
		req.ReplicaID, req.Topics = -1, []kmsg.OffsetForLeaderEpochRequestTopic{{
			Topic:      p.topic.name,
			Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{Partition: p.number, CurrentLeaderEpoch: p.epoch, LeaderEpoch: epoch}},
		}}
		resp, err := req.RequestWith(ctx, im.kafka.Broker(int(p.leader)))
		if err != nil || len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
			return cmp.Or(err, errors.New("the source has not reported the end of an epoch"))
		}
		answer := resp.Topics[0].Partitions[0]
		if err := kerr.ErrorForCode(answer.ErrorCode); err != nil {
			return err
		}
		if shared = answer.EndOffset; answer.LeaderEpoch < epoch {
			shared = -1
		}
	}
	if shared < p.next() {
		return fatalf("the source was truncated, and has lost records that were copied, below offset %d: %s", p.next(), startAgain)
	}
	p.checkedEpoch = p.epoch
	return nil
}

func nativeRecord(r *kgo.Record) batch.Record {
	out := batch.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp.UnixMilli()}
	if r.Timestamp.IsZero() { // Kafka's first message format has none
		out.Timestamp = -1
	}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, batch.HeaderField{Key: h.Key, Value: h.Value})
	}
	return out
}
