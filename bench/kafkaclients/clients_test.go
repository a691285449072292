package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const partitions = 4

// allCodecs is indexed by the number that a batch's attributes give its codec.
var allCodecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

var libraries = []struct {
	name            string
	program, codecs []string
}{
	{"kcat", []string{"./kcat.sh"}, allCodecs},
	{"confluent-kafka", python("python/with_confluent_kafka.py"), allCodecs},
	{"kafka-python", python("python/with_kafka_python.py"), allCodecs},
	{"kafkajs", []string{"node", filepath.Join(installed, "kafkajs", "client.js")}, allCodecs[:2]},
	{"franz-go", []string{filepath.Join(installed, "franz")}, allCodecs},
	{"sarama", []string{filepath.Join(installed, "sarama")}, allCodecs},
	{"java", java("java", "Client"), allCodecs},
}

func TestClients(t *testing.T) {
	for _, c := range libraries {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newSession(t)
			topic := s.createTopic("records", partitions, nil)
			s.checkProduce(c.program, topic, c.codecs)
			s.checkGroup(c.program, topic)
			s.checkSeek(c.program)
		})
	}
}

// checkProduce checks that each record is stored once, unchanged, in order, and with the codec that the client chose.
func (s *session) checkProduce(program []string, topic string, codecs []string) {
	const count = 100
	var input strings.Builder
	want := map[string][]string{}
	for i := range count {
		// Some clients do not compress a batch that would grow, so even a single value must be compressible.
		key, value := fmt.Sprintf("key-%d", i%20), strconv.Itoa(i)+strings.Repeat("-value", 40)
		fmt.Fprintln(&input, key, value)
		for _, codec := range codecs {
			want[codec+" "+key] = append(want[codec+" "+key], value)
		}
	}
	s.run(input.String(), program, append([]string{"produce", target.bootstrap, topic}, codecs...)...)

	var records []*kgo.Record
	s.eventually(func(context.Context) error { // With acks=1, sarama's default, Kafka answers before a record is readable.
		if records = s.readAll(topic); len(records) < count*len(codecs) {
			return fmt.Errorf("the topic has %d of %d records", len(records), count*len(codecs))
		}
		return nil
	})
	got := map[string][]string{}
	for _, r := range records {
		codec := allCodecs[r.Attrs.CompressionType()]
		require.Equal(s, []kgo.RecordHeader{{Key: "codec", Value: []byte(codec)}}, r.Headers)
		got[codec+" "+string(r.Key)] = append(got[codec+" "+string(r.Key)], string(r.Value))
	}
	require.Equal(s, want, got)
}

// checkGroup lets a second member join a group and the first one leave it. Together they must receive every record
// exactly once, so each must resume at the offsets that the other has committed.
func (s *session) checkGroup(program []string, topic string) {
	group := s.name
	var members []*process
	var want []string
	// step waits for a stable group of the given members, adds records to every partition, and waits until all are printed.
	step := func(active ...*process) {
		s.Helper()
		s.awaitMembers(group, active)
		s.addRecords(topic)
		want = xslices.Map(s.readAll(topic), printed)
		s.eventually(func(context.Context) error {
			for _, m := range active {
				m.RequireRunning()
			}
			if got := len(output(members)); got < len(want) {
				return fmt.Errorf("the members have printed %d of %d records", got, len(want))
			}
			return nil
		})
		require.ElementsMatch(s, want, output(members))
	}
	join := func() *process {
		members = append(members, s.start("", program, "consume", target.bootstrap, topic, group))
		return members[len(members)-1]
	}

	first := join()
	step(first)
	second := join()
	step(first, second)
	require.NotEmpty(s, second.Lines())
	require.NoError(s, first.Stop())
	step(second)
	require.NoError(s, second.Stop())

	require.ElementsMatch(s, want, output(members))
	require.Equal(s, s.ends(topic), s.committed(group))
}

func output(processes []*process) []string {
	return slices.Concat(xslices.Map(processes, (*process).Lines)...)
}

// awaitMembers waits until the group is stable and its members have equal shares of the partitions.
func (s *session) awaitMembers(group string, members []*process) {
	s.Helper()
	s.eventually(func(ctx context.Context) error {
		for _, m := range members {
			m.RequireRunning()
		}
		groups, err := s.admin.DescribeGroups(ctx, group)
		if err := errors.Join(err, groups.Error()); err != nil {
			return err
		}
		g := groups[group]
		shares := xslices.Map(g.Members, func(m kadm.DescribedGroupMember) int {
			if assigned, ok := m.Assigned.AsConsumer(); ok && len(assigned.Topics) == 1 {
				return len(assigned.Topics[0].Partitions)
			}
			return 0
		})
		if g.State != "Stable" || !slices.Equal(shares, slices.Repeat([]int{partitions / len(members)}, len(members))) {
			return fmt.Errorf("the group is %s, and its members have %v partitions", g.State, shares)
		}
		return nil
	})
}

// addRecords adds a null key and a null value to each partition. On Trunkline, it also publishes a native record there.
func (s *session) addRecords(topic string) {
	s.Helper()
	producer := s.connect(kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer producer.Close()
	var records []*kgo.Record
	for p := range int32(partitions) {
		records = append(records, record(topic, p, nil, []byte("no-key")), record(topic, p, []byte("no-value"), nil))
	}
	s.produce(producer, records...)
	if target.nativeContext == "" {
		return
	}
	ctx := s.ctx()
	native, err := testbed.Connect(ctx, target.nativeContext, s.name)
	require.NoError(s, err)
	defer native.Close(ctx)
	publisher, err := native.Producer(ctx, topic)
	require.NoError(s, err)
	for p := range protocol.Partition(partitions) {
		_, err := publisher.Publish(ctx, client.Record{
			Key: []byte("native"), Value: []byte(strings.Repeat("-value", 400)), Partition: &p,
			Headers: []client.Header{{Key: "from", Value: []byte("native")}},
		})
		require.NoError(s, err)
	}
}

func (s *session) committed(group string) map[int32]int64 {
	s.Helper()
	fetched, err := s.admin.FetchOffsets(s.ctx(), group)
	require.NoError(s, errors.Join(err, fetched.Error()))
	offsets := map[int32]int64{}
	fetched.Each(func(o kadm.OffsetResponse) { offsets[o.Partition] = o.At })
	return offsets
}

// checkSeek seeks into the middle of a batch whose timestamps are not in order.
func (s *session) checkSeek(program []string) {
	topic, base := s.createTopic("seek", 1, nil), time.Now().Add(-time.Hour)
	var records []*kgo.Record
	for i, second := range []int{0, 10, 50, 20, 30, 60} {
		r := record(topic, 0, []byte("key"), []byte(strconv.Itoa(i)))
		r.Timestamp = base.Add(time.Duration(second) * time.Second)
		records = append(records, r)
	}
	s.produce(s.connect(kgo.ProducerBatchCompression(kgo.GzipCompression())), records...)
	got := s.run("", program, "seek", target.bootstrap, topic, "3", strconv.FormatInt(base.Add(25*time.Second).UnixMilli(), 10))
	require.Equal(s, []string{printed(records[3]), printed(records[2])}, got)
}

func record(topic string, partition int32, key, value []byte) *kgo.Record {
	return &kgo.Record{Topic: topic, Partition: partition, Key: key, Value: value, Headers: []kgo.RecordHeader{{Key: "from", Value: []byte("test")}}}
}

// printed returns a record as the programs print it.
func printed(r *kgo.Record) string {
	text := func(field []byte) string {
		if field == nil {
			return "NULL"
		}
		return string(field)
	}
	return fmt.Sprintf("%d %d %d %s %s %s=%s",
		r.Partition, r.Offset, r.Timestamp.UnixMilli(), text(r.Key), text(r.Value), r.Headers[0].Key, r.Headers[0].Value)
}
