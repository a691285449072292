package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// tools maps the scripts of Kafka's distribution to the classes that they run.
var tools = map[string]string{
	"acls":             "org.apache.kafka.tools.AclCommand",
	"topics":           "org.apache.kafka.tools.TopicCommand",
	"configs":          "org.apache.kafka.tools.ConfigCommand",
	"consumer-groups":  "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
	"share-groups":     "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
	"get-offsets":      "org.apache.kafka.tools.GetOffsetShell",
	"delete-records":   "org.apache.kafka.tools.DeleteRecordsCommand",
	"log-dirs":         "org.apache.kafka.tools.LogDirsCommand",
	"transactions":     "org.apache.kafka.tools.TransactionsCommand",
	"console-producer": "org.apache.kafka.tools.ConsoleProducer",
	"console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",

	"leader-election":     "org.apache.kafka.tools.LeaderElectionCommand",
	"reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
}

// tool runs a command line, in which NAME is the session's name, and returns its words, separated by spaces.
func (s *session) tool(input, line string) string {
	s.Helper()
	args := strings.Fields(strings.ReplaceAll(line, "NAME", s.name))
	lines := s.run(input, java("java", tools[args[0]]), slices.Concat([]string{"--bootstrap-server", target.bootstrap}, args[1:])...)
	return strings.ReplaceAll(strings.Join(strings.Fields(strings.Join(lines, " ")), " "), s.name, "NAME")
}

// expect runs a tool, whose output must match the patterns. Several tools exit with status 0 after an error.
func (s *session) expect(line string, patterns ...string) {
	s.Helper()
	out := s.tool("", line)
	for _, pattern := range patterns {
		require.Regexp(s, pattern, out, line)
	}
}

func TestTransactionsTool(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	topic := s.createTopic("open", 1, nil)
	producer := s.connect(kgo.TransactionalID(s.name), kgo.TransactionTimeout(5*patience))
	require.NoError(t, producer.BeginTransaction())
	require.NoError(t, producer.ProduceSync(s.ctx(), record(topic, 0, nil, nil)).FirstErr())

	s.expect("transactions list", `\bNAME \d+ \d+ Ongoing\b`)
	s.expect("transactions describe --transactional-id NAME", ` Ongoing 600000 \d+ \d+ NAME-open-0$`)
	s.expect("transactions describe-producers --topic NAME-open --partition 0", `CurrentTransactionStartOffset \d+ 0 .* 0$`)
	s.expect("transactions forceTerminateTransaction --transactionalId NAME", "^$")
	require.ErrorIs(t, producer.EndTransaction(s.ctx(), kgo.TryCommit), kerr.ProducerFenced)
}

// TestTools follows a topic and a group through their lives. Each step starts a JVM, so there are few of them.
func TestTools(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	s.expect("topics --create --topic NAME --partitions 1 --replication-factor 3 --config retention.ms=3600000", "Created topic NAME")
	s.awaitReplicas(s.name)
	s.tool("a:1\nb:2\nc:3\nd:4\n", "console-producer --topic NAME --reader-property parse.key=true --reader-property key.separator=:")
	s.expect("console-consumer --topic NAME --group NAME --from-beginning --max-messages 3 --formatter-property print.key=true", "^a 1 b 2 c 3$")

	s.expect("consumer-groups --list --state", `\bNAME Empty\b`)
	s.expect("consumer-groups --describe --group NAME", "NAME NAME 0 3 4 1 ")
	s.expect("consumer-groups --reset-offsets --group NAME --topic NAME --shift-by -2 --execute", "NAME NAME 0 1$")
	require.Equal(t, map[int32]int64{0: 1}, s.committed(s.name))
	s.expect("consumer-groups --delete --group NAME", "was successful")

	file := filepath.Join(t.TempDir(), "offsets.json")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, `{"version":1,"partitions":[{"topic":%q,"partition":0,"offset":2}]}`, s.name), 0o600))
	s.expect("delete-records --offset-json-file "+file, "partition: NAME-0 low_watermark: 2")
	s.expect("get-offsets --topic NAME --time earliest", "^NAME:0:2$")
	s.expect("log-dirs --describe --topic-list NAME", `("partition":"NAME-0","size":[1-9].*){3}`)

	s.expect("topics --alter --topic NAME --partitions 2", "^$")
	s.expect("configs --alter --topic NAME --add-config retention.ms=7200000,retention.bytes=1073741824", "Completed updating")
	s.expect("configs --describe --topic NAME", "retention.ms=7200000 sensitive=false", "retention.bytes=1073741824 sensitive=false")
	s.expect("configs --describe --broker 1 --all", "auto.create.topics.enable=false")
	s.awaitReplicas(s.name)
	s.expect("topics --describe --topic NAME",
		"PartitionCount: 2 ReplicationFactor: 3 .*retention.ms=7200000", `Partition: 1 Leader: \d+ Replicas: \d+,\d+,\d+ Isr: \d+,\d+,\d+`)
	s.expect("get-offsets --topic NAME", "^NAME:0:4 NAME:1:0$")

	s.expect("topics --delete --topic NAME", "^$")
	s.eventually(func(ctx context.Context) error {
		topics, err := s.admin.ListTopics(ctx)
		if topics.Has(s.name) {
			return errors.New("the topic still exists")
		}
		return err
	})
}
