package suites

import (
	"flag"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	installed = os.Getenv("KAFKA_SUITES")
	onKafka   = os.Getenv("KAFKA_PEER") != ""
	selection = flag.String("tests", "", "run only the tests whose names match this regular expression")
)

// kafkaVersion tells the suites which features to expect.
const kafkaVersion = "KAFKA_VERSION=4.3.1"

// A suite is the tests of one library, and the cluster that they expect.
type suite struct {
	name   string
	layout layout
	runner interface {
		list(r *run) []string
		execute(r *run, tests []string)
	}
}

var suites = []suite{
	{"franz-go", layout{brokers: 3}, goTests{
		files: "pkg/kgo/*_test.go", parallel: 2, env: []string{"KGO_TEST_RECORDS=20000", "KGO_TEST_MAX_TOPIC_PARTS=7"},
	}},
	{"kafka-go", layout{brokers: 1, defaultPartitions: 1, acls: true}, goTests{files: "*_test.go", parallel: 3}},
	{"sarama", layout{brokers: 5, proxied: true}, goTests{
		files: "functional_*_test.go", parallel: 1, env: []string{"TOXIPROXY_ADDR=" + toxiproxyURL},
	}},
	{"aiokafka", layout{brokers: 1, defaultPartitions: 2}, pythonTests{
		options: []string{"--noconftest", "-p", "aiokafka_plugin"},
		files: []string{
			"tests/test_admin.py", "tests/test_client.py", "tests/test_conn.py", "tests/test_consumer.py", "tests/test_coordinator.py",
			"tests/test_pep492.py", "tests/test_producer.py", "tests/test_sender.py", "tests/test_transactional_consumer.py",
			"tests/test_transactional_producer.py",
		},
	}},
	{"kafka-python", layout{brokers: 1, defaultPartitions: 4, shortSessions: true, acls: true}, pythonTests{
		options: []string{"-p", "kafka_python_plugin", "-p", "no:asyncio"},
		files: []string{
			"test/integration/test_admin_integration.py", "test/integration/test_consumer_integration.py",
			"test/integration/test_producer_integration.py",
		},
		env: []string{"KAFKA_URI=kafka://localhost:9092", "KAFKA_ROOT=."},
	}},
}

type outcome string

const (
	passed   outcome = "passed"
	failed   outcome = "failed"
	skipped  outcome = "skipped"
	excepted outcome = "excepted"
	// interrupted is temporary: the test started, but its process ended first.
	interrupted outcome = "interrupted"
)

// run is one execution of a suite.
type run struct {
	*testing.T
	suite     string
	dir, logs string
	env       []string
	// outcomes has the tests, and in place of a Go test its subtests, if it has any.
	outcomes map[string]outcome
}

func TestSuites(t *testing.T) {
	if installed == "" {
		t.Skip("needs the suites and the network namespace that `make kafka-suites` provides")
	}
	require.NoError(t, exec.CommandContext(t.Context(), "ip", "link", "set", "lo", "up").Run())
	for _, s := range suites {
		t.Run(s.name, func(t *testing.T) {
			r := &run{
				T: t, suite: s.name, dir: filepath.Join(installed, s.name), logs: filepath.Join(installed, "logs", system(), s.name),
				env: append(os.Environ(), kafkaVersion), outcomes: map[string]outcome{},
			}
			selected := regexp.MustCompile(*selection)
			tests := s.runner.list(r)
			require.NotEmpty(t, tests)
			if tests = slices.DeleteFunc(tests, func(name string) bool { return !selected.MatchString(name) }); len(tests) == 0 {
				t.Skip("no test is selected")
			}
			require.NoError(t, os.RemoveAll(r.logs))
			require.NoError(t, os.MkdirAll(r.logs, 0o750))
			r.startCluster(s.layout)
			s.runner.execute(r, tests)
			r.judge()
		})
	}
}

func system() string {
	if onKafka {
		return "kafka"
	}
	return "trunkline"
}

// judge reports the failures that have no exception.
func (r *run) judge() {
	advertised := r.advertisedRequests()
	counts := map[outcome]int{}
	for _, name := range slices.Sorted(maps.Keys(r.outcomes)) {
		result := r.outcomes[name]
		switch reason := exceptionFor(r.suite, name, advertised); {
		case result == failed && reason == "":
			r.Errorf("%s failed", name)
		case result == failed:
			result = excepted
			r.Logf("%s failed, as expected: %s", name, reason)
		case result == passed && reason != "":
			r.Logf("%s passed, although it has an exception", name)
		}
		counts[result]++
	}
	r.Logf("%s on %s: %d passed, %d failed, %d excepted, %d skipped by the suite; the output is in %s",
		r.suite, system(), counts[passed], counts[failed], counts[excepted], counts[skipped], r.logs)
}
