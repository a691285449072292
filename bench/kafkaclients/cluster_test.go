package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/kafka"
	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/xslices"
)

const (
	brokers  = 3
	patience = programtest.Patience
)

// installed is the directory of the clients.
var installed = os.Getenv("KAFKA_CLIENTS")

// target is the cluster that all tests share.
var target struct {
	bootstrap string
	// nativeContext is the context file for native clients. It is empty unless the tests started Trunkline.
	nativeContext string
	// nodes is nil unless the tests started the cluster.
	nodes interface {
		Kill(ctx context.Context, id int) error
		Start(ctx context.Context, id int) error
	}
}

func TestMain(m *testing.M) {
	if target.bootstrap = os.Getenv("KAFKA_BOOTSTRAP"); installed == "" || target.bootstrap != "" {
		os.Exit(m.Run())
	}
	start := startTrunkline
	if os.Getenv("KAFKA_PEER") != "" {
		start = startKafka
	}
	if err := runOnOwnCluster(m, start); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A starter starts a cluster in dir and fills in target.
type starter func(ctx context.Context, dir string) (stop func(context.Context) error, err error)

func runOnOwnCluster(m *testing.M, start starter) error {
	dir, err := os.MkdirTemp("", "trunkline-kafka-clients-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), 3*patience)
	stop, err := start(ctx, dir)
	cancel() // An ended context also makes stop kill the brokers instead of draining them.
	if err != nil {
		return err
	}
	if m.Run() != 0 {
		err = errors.New("tests failed")
		programtest.ShowLogs(os.Stdout, dir)
	}
	return errors.Join(err, stop(ctx))
}

func startTrunkline(ctx context.Context, dir string) (func(context.Context) error, error) {
	bin, err := commands.Build(dir, "trunklined")
	if err != nil {
		return nil, err
	}
	c, err := localcluster.Up(ctx, localcluster.Spec{
		Dir: dir, Brokers: brokers, Binary: filepath.Join(bin, "trunklined"), Tied: true, Kafka: true,
		Places: []localcluster.Place{{Zone: "zone1"}, {Zone: "zone2"}, {Zone: "zone3"}},
	})
	if err != nil {
		return nil, err
	}
	target.bootstrap = strings.Join(c.KafkaAddresses(), ",")
	target.nativeContext, target.nodes = c.Context(), c
	return c.Down, nil
}

func startKafka(ctx context.Context, dir string) (func(context.Context) error, error) {
	system, err := kafka.Driver{}.Open(ctx, driver.Options{Profile: os.Getenv("KAFKA_PEER"), Nodes: brokers, Dir: dir})
	if err != nil {
		return nil, err
	}
	target.bootstrap = strings.Join(xslices.Map(system.Nodes(), func(n driver.Node) string { return n.Addr }), ",")
	target.nodes = system
	return system.Close, nil
}

// session is one test's use of the cluster. It checks the work of the client under test with franz-go.
type session struct {
	*testing.T
	// name is unique, even in a cluster that outlives the tests. The names of topics and groups start with it.
	name      string
	bootstrap string
	client    *kgo.Client
	admin     *kadm.Client
}

func newSession(t *testing.T) *session {
	t.Helper()
	if installed == "" {
		t.Skip("needs the clients that `make kafka-clients` installs")
	}
	s := &session{T: t, name: filepath.Base(t.Name()) + "-" + strconv.FormatInt(time.Now().UnixMilli(), 36)}
	s.bootstrap = target.bootstrap
	s.client = s.connect()
	s.admin = kadm.NewClient(s.client)
	return s
}

func (s *session) connect(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(s.bootstrap, ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))...)
	require.NoError(s, err)
	s.Cleanup(client.Close)
	return client
}

// ctx returns the context for one wait.
func (s *session) ctx() context.Context { return programtest.Context(s.T) }

// eventually polls until check returns nil.
func (s *session) eventually(check func(ctx context.Context) error) {
	s.Helper()
	programtest.Eventually(s.T, check)
}

// createTopic creates a topic and returns its name.
func (s *session) createTopic(suffix string, partitions int32, config map[string]*string) string {
	s.Helper()
	topic := s.name + "-" + suffix
	_, err := s.admin.CreateTopic(s.ctx(), partitions, brokers, config, topic)
	require.NoError(s, err)
	s.awaitReplicas(topic)
	return topic
}

// awaitReplicas waits until every broker reports that all replicas of the topic are in sync, and returns the leader of
// partition 0. Some clients give up at once if the broker that they ask does not know a topic yet.
func (s *session) awaitReplicas(topic string) (leader int) {
	s.Helper()
	s.eventually(func(ctx context.Context) error {
		request := kmsg.NewPtrMetadataRequest()
		request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
		for _, broker := range s.client.SeedBrokers() {
			response, err := request.RequestWith(ctx, broker)
			if err != nil {
				return err
			}
			if err := kerr.ErrorForCode(response.Topics[0].ErrorCode); err != nil {
				return err
			}
			for _, p := range response.Topics[0].Partitions {
				if p.Leader < 0 || len(p.ISR) < brokers {
					return fmt.Errorf("partition %d has the leader %d and the in-sync replicas %v", p.Partition, p.Leader, p.ISR)
				}
				if p.Partition == 0 {
					leader = int(p.Leader)
				}
			}
		}
		return nil
	})
	return leader
}

func (s *session) produce(client *kgo.Client, records ...*kgo.Record) {
	s.Helper()
	require.NoError(s, client.ProduceSync(s.ctx(), records...).FirstErr())
}

// ends returns the end offset of each partition.
func (s *session) ends(topic string) map[int32]int64 {
	s.Helper()
	listed, err := s.admin.ListEndOffsets(s.ctx(), topic)
	require.NoError(s, errors.Join(err, listed.Error()))
	ends := map[int32]int64{}
	listed.Each(func(o kadm.ListedOffset) { ends[o.Partition] = o.Offset })
	return ends
}

// readAll returns the records of a topic in which no partition has lost its last record.
func (s *session) readAll(topic string) []*kgo.Record {
	s.Helper()
	unread := s.ends(topic)
	maps.DeleteFunc(unread, func(_ int32, end int64) bool { return end == 0 })
	client, ctx := s.connect(kgo.ConsumeTopics(topic)), s.ctx()
	defer client.Close()
	var records []*kgo.Record
	for len(unread) > 0 {
		fetches := client.PollFetches(ctx)
		require.NoError(s, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if records = append(records, r); r.Offset+1 >= unread[r.Partition] {
				delete(unread, r.Partition)
			}
		})
	}
	return records
}
