package kafkadiff

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/kafka"
	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

var (
	kafkaAddr = flag.String("kafka", "", "the address of a running Kafka broker that has kafkaSettings; by default one is started")
	self      = flag.Bool("self", false, "compare Kafka with itself, which tests the test")
	patience  = flag.Duration("patience", programtest.Patience, "the longest wait for a response or an event")
)

// kafkaSettings shorten Kafka's pauses and reduce its work. They change no result, except that they enable ACLs.
var kafkaSettings = []driver.Setting{
	{Key: "authorizer.class.name", Value: "org.apache.kafka.metadata.authorizer.StandardAuthorizer"},
	{Key: "super.users", Value: "User:ANONYMOUS"},
	{Key: "log.initial.task.delay.ms", Value: "0"},
	{Key: "log.retention.check.interval.ms", Value: "300"},
	{Key: "log.cleaner.backoff.ms", Value: "200"},
	{Key: "log.cleaner.dedupe.buffer.size", Value: "2097152"},
	{Key: "transaction.abort.timed.out.transaction.cleanup.interval.ms", Value: "500"},
	{Key: "group.consumer.assignment.interval.ms", Value: "0"},
	{Key: "group.consumer.max.session.timeout.ms", Value: "1800000"},
	{Key: "group.consumer.session.timeout.ms", Value: "1800000"},
	{Key: "offsets.topic.num.partitions", Value: "1"},
	{Key: "share.coordinator.state.topic.num.partitions", Value: "1"},
	{Key: "share.coordinator.state.topic.replication.factor", Value: "1"},
	{Key: "share.coordinator.state.topic.min.isr", Value: "1"},
	{Key: "transaction.state.log.num.partitions", Value: "1"},
	{Key: "log.segment.delete.delay.ms", Value: "60000"}, // the default, which topics show
	// An overloaded machine must not make the broker fence itself, or give up a write.
	{Key: "broker.session.timeout.ms", Value: "600000"},
	{Key: "offsets.commit.timeout.ms", Value: "600000"},
}

// startBrokers starts one broker of each kind, which end with the test.
func startBrokers(t *testing.T) Pair {
	p := Pair{Kafka: *kafkaAddr, Patience: *patience}
	ctx, cancel := context.WithTimeout(t.Context(), 3*programtest.Patience)
	defer cancel()
	if p.Kafka == "" {
		system, err := kafka.StartSmall(ctx, t.TempDir(), kafkaSettings)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, system.Close(ctx)) })
		p.Kafka = system.Nodes()[0].Addr
	}
	if p.Trunkline = p.Kafka; !*self {
		p.Trunkline = startTrunkline(ctx, t)
	}
	for _, addr := range []string{p.Kafka, p.Trunkline} { // this creates the coordinators' topics
		s := newSession(ctx, addr, "", programtest.Patience)
		s.ask(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "group"})
		s.ask(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "transaction", CoordinatorType: 1})
		s.conn.close()
		require.NoError(t, s.failure)
	}
	return p
}

func startTrunkline(ctx context.Context, t *testing.T) (addr string) {
	dir := t.TempDir()
	bin, err := commands.Build(dir, "trunklined")
	require.NoError(t, err)
	c, err := localcluster.Up(ctx, localcluster.Spec{
		Dir: dir, Brokers: 1, Binary: filepath.Join(bin, "trunklined"), Tied: true, Kafka: true,
		Config: map[string]string{"topics.retain_every": time.Second.String(), "kafka.consumer_session_timeout": "30m"},
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			programtest.ShowLogs(os.Stdout, dir)
		}
		require.NoError(t, c.Down(ctx)) // the context has ended, so this kills the broker
	})
	programtest.EnableACLs(t, c.Context())
	return c.KafkaAddresses()[0]
}
