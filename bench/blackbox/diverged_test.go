package blackbox

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// linesOf returns n lines that begin with a word.
func linesOf(word string, n int) (text string) {
	for i := range n {
		text += fmt.Sprintf("%s-%d\n", word, i)
	}
	return text
}

// must runs a command that has to succeed, and returns what it prints.
func (e *env) must(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	out, errs, err := e.cli(t, stdin, args...)
	require.NoError(t, err, "%v: %s%s", args, out, errs)
	return out
}

// awaitExit repeats a command until it ends with a code and prints a text.
func (e *env) awaitExit(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	eventually(t, time.Minute, func() error {
		out, errs, err := e.cli(t, "", args...)
		got := 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			got = exit.ExitCode()
		}
		if got != code || !strings.Contains(out, text) {
			return fmt.Errorf("%v ends with %d: %s%s", args, got, out, errs)
		}
		return nil
	})
}

// awaitRecords waits until each of the brokers has exactly these records of a topic.
func (e *env) awaitRecords(t *testing.T, topic, want string, brokers ...int) {
	t.Helper()
	for _, id := range brokers {
		eventually(t, time.Minute, func() error {
			if out, errs, err := e.cli(t, "", "read", topic, "--replica", fmt.Sprint(id), "--stop-at-end"); err != nil || out != want {
				return fmt.Errorf("broker %d has %q: %s", id, out, errs)
			}
			return nil
		})
	}
}

// restoreMajority copies the disks of brokers 2 and 3, runs lost, puts the copies back and starts only those two brokers.
func (e *env) restoreMajority(t *testing.T, lost func()) {
	t.Helper()
	ctx, copies := deadline(t, 3*time.Minute), t.TempDir()
	each := func(ids []int, do func(id int, data, saved string) error) {
		for _, id := range ids {
			require.NoError(t, do(id, filepath.Join(e.Dir(), fmt.Sprint("broker-", id), "data"), filepath.Join(copies, fmt.Sprint(id))))
		}
	}
	all, majority := []int{1, 2, 3}, []int{2, 3}
	stop := func() { each(all, func(id int, _, _ string) error { return e.Kill(ctx, id) }) }
	start := func(ids []int) {
		each(ids, func(id int, _, _ string) error { return e.Spawn(id) })
		each(ids, func(id int, _, _ string) error { return e.WaitReady(ctx, id) })
	}
	stop()
	each(majority, func(_ int, data, saved string) error { return exec.CommandContext(ctx, "cp", "-a", data, saved).Run() })
	start(all)
	lost()
	awaitMetadata(t, e.Cluster)
	stop()
	each(majority, func(_ int, data, saved string) error { return errors.Join(os.RemoveAll(data), os.Rename(saved, data)) })
	start(majority)
}

// TestTheMinorityIsKept goes through docs/recovery.md after two of three brokers were restored from snapshots.
func TestTheMinorityIsKept(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	e := up(t, 3, nil)
	e.createTopic(t, "calls", 1, 3)
	first, second, third := linesOf("first", 10), linesOf("second", 20), linesOf("third", 5)
	e.must(t, first, "pub", "calls")
	e.awaitExit(t, 0, "2 equal, 0 different", "cluster", "verify")
	e.restoreMajority(t, func() {
		e.must(t, second, "pub", "calls")
		e.awaitRecords(t, "calls", first+second, 1)
	})
	ctx := deadline(t, time.Minute)
	for range 3 { // The side that will be discarded gets the higher leader epoch.
		require.NoError(t, errors.Join(e.Kill(ctx, 2), e.Kill(ctx, 3), e.Spawn(2), e.Spawn(3), e.WaitReady(ctx, 2), e.WaitReady(ctx, 3)))
		e.awaitExit(t, 0, "first", "read", "calls", "--stop-at-end")
	}
	e.must(t, third, "pub", "calls")
	discarded, err := e.client.Admin().DescribeTopic(ctx, "calls")
	require.NoError(t, err)
	e.awaitExit(t, 2, "Broker 1 did not compare", "cluster", "verify")
	require.NoError(t, e.Spawn(1))
	e.awaitExit(t, 3, "calls/0", "cluster", "health")
	e.awaitExit(t, 3, "1 different", "cluster", "verify", "--topic", "calls")
	e.awaitExit(t, 0, "offsets 10 to 14 (5 records)", "cluster", "diff", "--topic", "calls")
	e.awaitExit(t, 0, "offsets 10 to 29 (20 records)", "cluster", "diff", "--topic", "calls", "--broker", "2")
	sides := t.TempDir()
	require.Contains(t, e.must(t, "", "topic", "export", "calls", "--replica", "1", "--out", sides+"/1"), "30 records")
	require.Contains(t, e.must(t, "", "topic", "export", "calls", "--replica", "2", "--out", sides+"/2"), "15 records")

	out, errs, err := e.cli(t, "", "cluster", "keep", "--broker", "1", "--all")
	require.Error(t, err)
	require.Contains(t, out, "offsets 10 to 14")
	require.Contains(t, errs, "nothing was changed")
	require.Contains(t, e.must(t, "", "cluster", "keep", "--broker", "1", "--all", "--yes"), "calls/0: the copy on broker 1 is kept")
	e.awaitExit(t, 0, "Healthy", "cluster", "health")
	fourth, err := e.client.Publish(deadline(t, soon), "calls", client.Record{Value: []byte("fourth")})
	require.NoError(t, err)
	require.GreaterOrEqual(t, fourth.Epoch, discarded.Partitions[0].Epoch, "clients follow the highest epoch")
	e.awaitRecords(t, "calls", first+second+"fourth\n", 1, 2, 3)
	e.awaitExit(t, 0, "2 equal, 0 different", "cluster", "verify")
	e.must(t, "", "topic", "import", sides+"/2", "--topic", "discarded")
	require.Equal(t, first+third, e.must(t, "", "read", "discarded", "--stop-at-end"))
}

// TestTheMetadataOfTheMinorityIsKept: both sides have given the same ID to a new topic.
func TestTheMetadataOfTheMinorityIsKept(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	e := up(t, 3, nil)
	e.createTopic(t, "calls", 1, 3)
	records := linesOf("kept", 10)
	e.must(t, records, "pub", "calls")
	e.must(t, "", "access", "create", "former")
	e.restoreMajority(t, func() {
		e.must(t, "", "topic", "create", "lost", "--replicas", "3")
		e.must(t, records, "pub", "lost")
		e.awaitRecords(t, "lost", records, 1)
		// If both sides reach the same term, Raft appends to this log what the other has beyond it. It must be the longer one.
		for hours := range 10 {
			_, err := e.client.Admin().AlterTopic(deadline(t, soon), "lost", client.TopicChange{Retention: new(time.Duration(1+hours) * time.Hour)})
			require.NoError(t, err)
		}
	})
	e.must(t, "", "topic", "create", "new", "--replicas", "3")
	e.must(t, "other\n", "pub", "new")
	e.must(t, "", "access", "suspend", "former")
	require.NoError(t, e.Spawn(1))
	e.awaitExit(t, 3, "Replicas differ in (metadata)", "cluster", "health")
	e.awaitExit(t, 0, "these topics or their settings: new", "cluster", "diff", "--metadata")
	var diffs []struct {
		Copies []struct{ Topics []struct{ Name string } }
	}
	require.NoError(t, json.Unmarshal([]byte(e.must(t, "", "cluster", "diff", "--metadata", "--json")), &diffs))
	require.Equal(t, "[{[{calls} {lost}]} {[{calls} {new}]} {[{calls} {new}]}]", fmt.Sprint(diffs[0].Copies))
	for _, side := range []struct{ topic, broker, other, want string }{{"lost", "1", "2", "10 records"}, {"new", "2", "1", "1 record"}} {
		require.Contains(t, e.must(t, "", "topic", "export", side.topic, "--replica", side.broker, "--out", t.TempDir()), side.want)
		_, errs, err := e.cli(t, "", "topic", "export", side.topic, "--replica", side.other, "--out", t.TempDir())
		require.Error(t, err, "that broker has another topic under the ID")
		require.Contains(t, errs, "has no topic")
	}
	_, errs, err := e.cli(t, "", "cluster", "diff", "--broker", "9")
	require.Error(t, err)
	require.Contains(t, errs, "no such broker")

	out, errs, err := e.cli(t, "", "cluster", "keep", "--broker", "1", "--all", "--yes")
	require.Error(t, err)
	require.Contains(t, out, "former: it is not suspended")
	require.Contains(t, errs, "--revive-revoked-rights")

	e.must(t, "", "cluster", "keep", "--broker", "1", "--all", "--yes", "--revive-revoked-rights")
	e.awaitExit(t, 0, "Healthy", "cluster", "health")
	e.awaitExit(t, 0, "3 equal, 0 different", "cluster", "verify")
	e.awaitRecords(t, "lost", records, 1, 2, 3)
	e.awaitRecords(t, "calls", records, 1, 2, 3)
	require.NotContains(t, e.must(t, "", "topic", "list"), "new")
}
