package kafkaimport

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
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
	raw := &resp.Topics[0].Partitions[0]
	got, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from, IsolationLevel: kgo.ReadCommitted()}, raw, im.decompressor, nil)
	switch {
	case got.Err != nil && raw.ErrorCode == 0:
		return fetched{}, fatalf("the source's records after offset %d cannot be read: %w", from, got.Err)
	case got.Err != nil:
		return fetched{}, got.Err
	case next <= from && p.topic.quiet && p.topic.compacted && len(raw.RecordBatches) == 0:
		return fetched{next: p.stable, epoch: -1}, nil // the cleaner has left nothing of the last batches
	case next <= from:
		return fetched{}, errNoProgress
	}
	return fetched{got.Records, next, epochBefore(raw.RecordBatches, next)}, im.throttle(ctx, len(raw.RecordBatches))
}

// epochBefore returns the leader epoch of the last Kafka batch that begins below an offset, or -1.
func epochBefore(batches []byte, offset int64) int32 {
	const posLength, posEpoch, posMagic = 8, 12, 16
	be, epoch := binary.BigEndian, int32(-1)
	for len(batches) > posMagic && int64(be.Uint64(batches)) < offset {
		if epoch = -1; batches[posMagic] == 2 {
			epoch = int32(be.Uint32(batches[posEpoch:]))
		}
		batches = batches[min(int64(len(batches)), posEpoch+int64(be.Uint32(batches[posLength:]))):]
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
