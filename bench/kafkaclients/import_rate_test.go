package kafkaclients

import (
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var importMiB = flag.Int64("import-mib", 1024, "the size of the topic that TestImportRate copies")

// TestImportRate copies one topic of 1 KiB records from Kafka to Trunkline, with MirrorMaker 2 and with the import.
// MirrorMaker has a task for each partition, large batches, and the heap of its start script.
func TestImportRate(t *testing.T) {
	const partitions = 6
	old, s, records := startSource(t), newSession(t), *importMiB<<10
	old.create(partitions, nil, "bulk")
	producer := old.connect(kgo.ProducerBatchCompression(kgo.NoCompression()))
	for n := int64(0); n < records; {
		var some []*kgo.Record
		for ; len(some) < 1024; n++ {
			value := make([]byte, 1024)
			rand.Read(value)
			some = append(some, record("bulk", int32(n%partitions), nil, value))
		}
		old.produce(producer, some...)
	}
	old.eachCommitted("bulk", func(*kgo.Record) {}) // Both find Kafka warm.
	properties := old.file("mirror.properties", fmt.Sprintf(`clusters=old,new
old.bootstrap.servers=%s
new.bootstrap.servers=%s
old->new.enabled=true
old->new.topics=bulk
old.consumer.isolation.level=read_committed
new.producer.batch.size=524288
new.producer.linger.ms=20
tasks.max=%d
replication.factor=%d
offset-syncs.topic.replication.factor=1
emit.heartbeats.enabled=false
sync.topic.acls.enabled=false
`, old.bootstrap, s.bootstrap, partitions, brokers))
	s.measureCopy("MirrorMaker", "old.bulk", records, []string{
		"java", "-Xms256m", "-Xmx2g", "-Dlog4j2.configurationFile=java/log4j2.properties", "-cp", filepath.Join(installed, "mirror", "*"),
		"org.apache.kafka.connect.mirror.MirrorMaker", properties, "--clusters", "new",
	})
	s.measureCopy("trunkline kafka import", "bulk", records, trunkline("kafka import bulk --skip-access --from "+old.bootstrap))
}

// measureCopy runs a command until a topic has all records. The rate excludes the time before the first ones arrive.
func (s *session) measureCopy(name, topic string, records int64, command []string) {
	cmd := exec.CommandContext(s.Context(), command[0], command[1:]...)
	cmd.Stderr = os.Stderr
	require.NoError(s, cmd.Start())
	var first, copied int64
	var began time.Time
	for progressed := time.Now(); copied < records; {
		time.Sleep(100 * time.Millisecond)
		var sum int64
		ends, _ := s.admin.ListEndOffsets(s.ctx(), topic) // The topic may not exist yet.
		ends.Each(func(o kadm.ListedOffset) { sum += max(0, o.Offset) })
		if sum > copied {
			copied, progressed = sum, time.Now()
		}
		if first == 0 {
			first, began = copied, time.Now()
		}
		require.Less(s, time.Since(progressed), patience, "%s has stalled", name)
	}
	rate := float64(copied-first) / 1024 / time.Since(began).Seconds()
	require.NoError(s, cmd.Process.Kill())
	cmd.Wait()
	used := cmd.ProcessState
	s.Logf("%s: %.0f MiB/s, %.1f s of processor time including its start, at most %d MiB of memory", name, rate,
		(used.UserTime() + used.SystemTime()).Seconds(), used.SysUsage().(*syscall.Rusage).Maxrss>>10)
	_, err := s.admin.DeleteTopic(s.ctx(), topic)
	require.NoError(s, err)
}
