package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/ports"
	"github.com/trunkline/trunkline/internal/wait"
)

// feedEvery is the pause between two rounds of input. It is short enough that a transaction is usually open.
const feedEvery = 50 * time.Millisecond

// A pipeline is an application with its input. After n rounds of input, its output must hold exactly the numbers from 1 to n,
// in order, as the values of each of its keys.
type pipeline struct {
	keys  []string
	feed  func(ctx context.Context, round int) error
	start func() *process
}

// TestExactlyOnce runs each application while the brokers are killed in turn, and then kills the application inside a
// transaction and starts it again. Its cases do not run in parallel with any test.
func TestExactlyOnce(t *testing.T) {
	for _, c := range []struct {
		name  string
		build func(s *session, output string) pipeline
	}{
		{"java", copying(java("java", "Client"))},
		{"confluent-kafka", copying(python("python/with_confluent_kafka.py"))},
		{"franz-go", copying([]string{filepath.Join(installed, "franz")})},
		{"streams", (*session).streamsPipeline},
		{"connect", (*session).connectPipeline},
		{"flink", (*session).flinkPipeline},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSession(t)
			if target.nodes == nil {
				t.Skip("cannot kill the brokers of KAFKA_BOOTSTRAP")
			}
			output := s.createTopic("output", 2, nil)
			s.checkExactlyOnce(c.build(s, output), output)
		})
	}
	t.Run("streams-moving-tasks", checkMovingTasks)
}

// copying returns the pipeline of a client library's read-process-write loop.
func copying(program []string) func(*session, string) pipeline {
	return func(s *session, output string) pipeline {
		p, input := s.inputTopic(numbered)
		p.start = func() *process { return s.start("", program, "copy", target.bootstrap, input, output, s.name) }
		return p
	}
}

// streamsPipeline counts the rounds. The second instance starts without local state, and must restore the committed counts.
func (s *session) streamsPipeline(output string) pipeline {
	p, input := s.inputTopic(func(key string, _ int) string { return key })
	p.start = func() *process {
		return s.startExactWordCount("java", input, output, s.TempDir(), "statestore.cache.max.bytes=0")
	}
	return p
}

func (s *session) startExactWordCount(classPath, input, output, stateDir string, settings ...string) *process {
	return s.start("", java(classPath, "WordCount"), append([]string{
		target.bootstrap, s.name, input, output, stateDir,
		"processing.guarantee=exactly_once_v2", "session.timeout.ms=6000", "heartbeat.interval.ms=1000",
	}, settings...)...)
}

// checkMovingTasks lets Streams tasks move between two instances that keep their local state. In Streams 4.3, an instance
// to which a task returns restores only the changelog after the last offset that its producer was told.
func checkMovingTasks(t *testing.T) {
	s := newSession(t)
	input, output := s.createTopic("input", 2, nil), s.createTopic("output", 2, nil)
	results := &tally{s: s, last: map[string]int{}}
	results.reader = s.connect(kgo.ConsumeTopics(output), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for i := range 100 {
		results.keys = append(results.keys, fmt.Sprint("word-", i))
	}
	round := 0
	count := func(instance *process, after string) {
		s.Helper()
		round++
		s.produce(s.client, record(input, int32(round%2), nil, []byte(strings.Join(results.keys, " "))))
		results.await(instance, round, after)
	}
	start := func(stateDir string) *process { return s.startExactWordCount("connect", input, output, stateDir) }
	dirA, dirB := t.TempDir(), t.TempDir()
	for turn, dir := range []string{dirA, dirB, dirA, dirA} {
		instance := start(dir)
		count(instance, fmt.Sprintf("%d clean stops", turn))
		require.NoError(t, instance.Stop())
	}

	a, b := start(dirA), start(dirB)
	s.eventually(func(ctx context.Context) error {
		groups, err := s.admin.DescribeGroups(ctx, s.name)
		if g := groups[s.name]; g.State != "Stable" || len(g.Members) != 2 {
			return errors.Join(err, fmt.Errorf("the group is %s, and has %d members", g.State, len(g.Members)))
		}
		return nil
	})
	count(a, "the start of both instances")
	require.NoError(t, b.Stop())
	count(a, "the return of all tasks to a running instance")
	require.NoError(t, a.Signal(syscall.SIGKILL))
	count(start(dirB), "a crash")
}

// flinkPipeline copies the input. The second job starts from the last checkpoint of the first.
func (s *session) flinkPipeline(output string) pipeline {
	p, input := s.inputTopic(numbered)
	checkpoints := s.TempDir()
	p.start = func() *process {
		return s.start("", java("flink", "FlinkCopy"), target.bootstrap, input, output, s.name, checkpoints)
	}
	return p
}

// exactlyOnceWorker is added to workerConfig. Fewer partitions than Connect's 30 only save time.
const exactlyOnceWorker = `exactly.once.source.support=enabled
offset.storage.partitions=2
status.storage.partitions=1
session.timeout.ms=6000
heartbeat.interval.ms=1000
`

// connectPipeline copies a file. The second worker knows the connector and its position only from Connect's compacted topics.
func (s *session) connectPipeline(output string) pipeline {
	dir := s.TempDir()
	addrs, err := ports.Reserve(filepath.Join(dir, "ports"), 1)
	require.NoError(s, err)
	config := filepath.Join(dir, "worker.properties")
	require.NoError(s, os.WriteFile(config, fmt.Appendf(nil, workerConfig+exactlyOnceWorker, target.bootstrap, addrs[0], s.name), 0o600))
	source, err := os.Create(filepath.Join(dir, "source"))
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, source.Close()) })
	const text = "org.apache.kafka.connect.storage.StringConverter"
	settings := map[string]string{
		"connector.class": "FileStreamSource", "file": source.Name(), "topic": output, "key.converter": text, "value.converter": text,
		"exactly.once.support": "required", "transaction.boundary": "interval", "transaction.boundary.interval.ms": "500",
		// The lines need a key to stay in one partition, and so in order.
		"transforms": "key", "transforms.key.type": "org.apache.kafka.connect.transforms.HoistField$Key", "transforms.key.field": "line",
	}
	var created sync.Once
	return pipeline{
		keys: []string{"{line=null}"}, // what the transformation makes of no key
		feed: func(_ context.Context, round int) error {
			_, err := fmt.Fprintln(source, round)
			return err
		},
		start: func() *process {
			worker := s.start("", java("connect", "org.apache.kafka.connect.cli.ConnectDistributed"), config)
			created.Do(func() {
				s.eventually(func(ctx context.Context) error {
					worker.RequireRunning()
					return put(ctx, fmt.Sprintf("http://%s/connectors/%s/config", addrs[0], s.name), settings)
				})
			})
			return worker
		},
	}
}

func numbered(_ string, round int) string { return strconv.Itoa(round) }

// inputTopic creates a topic with one partition for each key, and returns its name and a pipeline that lacks only start.
func (s *session) inputTopic(value func(key string, round int) string) (pipeline, string) {
	keys := []string{"one", "two", "three", "four"}
	topic := s.createTopic("input", int32(len(keys)), nil)
	producer := s.connect(kgo.UnknownTopicRetries(-1))
	return pipeline{keys: keys, feed: func(ctx context.Context, round int) error {
		var records []*kgo.Record
		for partition, key := range keys {
			records = append(records, record(topic, int32(partition), []byte(key), []byte(value(key, round))))
		}
		return producer.ProduceSync(ctx, records...).FirstErr()
	}}, topic
}

func (s *session) checkExactlyOnce(p pipeline, output string) {
	results := &tally{s: s, keys: p.keys, last: map[string]int{}}
	results.reader = s.connect(kgo.ConsumeTopics(output), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	in := &feeder{}
	stopFeeding := background.Go(s.Context(), func(stopped context.Context) { in.run(s.Context(), stopped, p.feed) })
	defer stopFeeding()
	application := p.start()
	catchUp := func(after string) {
		s.Helper()
		began := time.Now()
		results.await(application, in.rounds(s)+5, after)
		s.Logf("caught up %v after %s", time.Since(began).Round(100*time.Millisecond), after)
	}

	catchUp("the start")
	for id := 1; id <= brokers; id++ {
		func() {
			require.NoError(s, target.nodes.Kill(s.ctx(), id))
			// The next case needs the broker even if this one fails.
			defer func() { require.NoError(s, target.nodes.Start(s.ctx(), id)) }()
			catchUp(fmt.Sprintf("the kill of broker %d", id))
		}()
		s.awaitReplicas(output)
	}
	s.killInTransaction(application, output)
	application = p.start()
	catchUp("the kill of the application")
	stopFeeding()
	rounds := in.rounds(s)
	results.await(application, rounds, "the last round")
	for _, key := range p.keys {
		require.Equal(s, rounds, results.last[key], key)
	}
	s.Logf("%d records are exact", rounds*len(p.keys))
}

// killInTransaction kills an application at a moment when it has uncommitted records in the topic.
func (s *session) killInTransaction(application *process, topic string) {
	s.Helper()
	signal := application.Signal
	s.eventually(func(ctx context.Context) error {
		if err := s.hasOpenTransaction(ctx, topic); err != nil {
			return err
		}
		// The transaction may have ended since, so the question is asked again while the application cannot act.
		require.NoError(s, signal(syscall.SIGSTOP))
		if err := s.hasOpenTransaction(ctx, topic); err != nil {
			return errors.Join(err, signal(syscall.SIGCONT))
		}
		return nil
	})
	require.NoError(s, signal(syscall.SIGKILL))
	require.EqualError(s, application.Wait(), "signal: killed")
}

// hasOpenTransaction returns nil if a last stable offset of the topic is below an end offset that was listed before it.
func (s *session) hasOpenTransaction(ctx context.Context, topic string) error {
	ends, endsErr := s.admin.ListEndOffsets(ctx, topic)
	stable, stableErr := s.admin.ListCommittedOffsets(ctx, topic)
	if err := errors.Join(endsErr, stableErr, ends.Error(), stable.Error()); err != nil {
		return err
	}
	err := errors.New("no transaction is open")
	stable.Each(func(o kadm.ListedOffset) {
		if o.Offset < ends[topic][o.Partition].Offset {
			err = nil
		}
	})
	return err
}

// feeder feeds rounds of input. It is safe for concurrent use.
type feeder struct {
	mu  sync.Mutex
	fed int
	err error
}

// run feeds until stopped ends. It finishes the round that it has begun, so that the number of rounds is known.
func (f *feeder) run(ctx, stopped context.Context, feed func(context.Context, int) error) {
	var err error
	for round := 1; err == nil && wait.For(stopped, feedEvery); round++ {
		bounded, cancel := context.WithTimeout(ctx, patience)
		err = feed(bounded, round)
		cancel()
		f.mu.Lock()
		f.fed, f.err = round, err
		f.mu.Unlock()
	}
}

func (f *feeder) rounds(s *session) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	require.NoError(s, f.err, "feed the application")
	return f.fed
}

// tally follows the committed output of a pipeline, and fails the test at the first number that is repeated or skipped.
type tally struct {
	s      *session
	reader *kgo.Client
	keys   []string
	last   map[string]int // by key
}

// await reads until every key has reached the round.
func (t *tally) await(application *process, round int, after string) {
	t.s.Helper()
	t.s.eventually(func(ctx context.Context) error {
		application.RequireRunning()
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		fetches := t.reader.PollFetches(ctx) // The client recovers from its errors by itself.
		for _, r := range fetches.Records() {
			key, number := string(r.Key), string(r.Value)
			require.Contains(t.s, t.keys, key)
			t.last[key]++
			require.Equal(t.s, strconv.Itoa(t.last[key]), number, "key %s at offset %d of partition %d after %s", key, r.Offset, r.Partition, after)
		}
		for _, key := range t.keys {
			if t.last[key] < round {
				return errors.Join(fmt.Errorf("after %s, the output has reached %v of %d rounds", after, t.last, round), fetches.Err())
			}
		}
		return nil
	})
}
