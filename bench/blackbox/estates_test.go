package blackbox

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/cgroup"
	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/benchkit/rawmqtt"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	containerBytes = 512 << 20
	estateWidth    = 64 // partitions
)

// An estate loads a broker with a multiple of an ordinary amount of one kind of object, and says what was served.
// The broker may refuse any part of it.
type estate func(t *testing.T, e *env, scale int) string

// TestEstates runs each estate, and ten times that, on a broker that the kernel kills at 512 MiB. The broker must
// still serve afterwards, and after a restart.
func TestEstates(t *testing.T) {
	if os.Getenv("ESTATES") == "" {
		t.Skip("run make estates")
	}
	for name, load := range map[string]estate{
		"publishers": manyPublishers, "queues": manyQueues, "jobs": manyJobs, "partitions": manyPartitions,
		"requests": largeRequests, "groups": manyMQTTGroups,
	} {
		for _, scale := range []int{1, 10} {
			t.Run(fmt.Sprint(name, "-", scale), func(t *testing.T) {
				e := upInContainer(t)
				e.createTopic(t, "control", 1, 1)
				t.Log(load(t, e, scale))
				e.checkSurvival(t, "the load")
				require.NoError(t, e.Kill(deadline(t, soon), 1))
				require.NoError(t, e.Start(deadline(t, 2*time.Minute), 1))
				e.checkSurvival(t, "the restart")
			})
		}
	}
}

func upInContainer(t *testing.T) *env {
	t.Helper()
	group, err := fault.NewGroup(cgroup.Memory)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, group.Remove()) })
	require.NoError(t, group.Limit("memory.limit_in_bytes", containerBytes))
	return upAs(t, localcluster.Spec{
		Brokers: 1, Binary: filepath.Join(binaries, "trunklined"), MQTT: true,
		Places: []localcluster.Place{{Enter: group.Enter(), Env: []string{"GOMEMLIMIT="}}},
	})
}

func (e *env) checkSurvival(t *testing.T, after string) {
	t.Helper()
	_, err := e.client.Publish(deadline(t, time.Minute), "control", client.Record{Value: []byte("x")})
	require.NoError(t, err, after)
	time.Sleep(5 * time.Second) // for the work that the broker defers
	peak, err := vitals.PeakRSS(e.Brokers()[0])
	require.NoError(t, err, after)
	t.Logf("%s peaked at %.0f MiB", after, vitals.MiB(peak))
}

// attempt makes calls in parallel until the context ends, and says how many have succeeded.
func attempt(ctx context.Context, t *testing.T, what string, callers, count int, call func(int) error) string {
	t.Helper()
	var served atomic.Int64
	var refusal atomic.Pointer[error]
	inParallel(t, callers, 0, count, func(i int) error {
		if ctx.Err() != nil {
			return nil
		}
		if err := call(i); err != nil {
			refusal.CompareAndSwap(nil, &err)
		} else {
			served.Add(1)
		}
		return nil
	})
	result := fmt.Sprintf("%d of %d %s succeeded", served.Load(), count, what)
	if err := refusal.Load(); err != nil {
		result += fmt.Sprintf("; the first error was: %v", *err)
	}
	return result
}

func recordForEach(partitions int) (records []client.Record) {
	for p := range partitions {
		records = append(records, client.Record{Value: []byte("x"), Partition: client.OnPartition(p)})
	}
	return records
}

func manyPublishers(t *testing.T, e *env, scale int) string {
	e.createTopic(t, "calls", estateWidth, 1)
	ctx := deadline(t, time.Minute)
	return attempt(ctx, t, "publishers", 16*scale, 400*scale, func(int) error {
		c, err := testbed.Connect(ctx, e.Context(), t.Name())
		if err != nil {
			return err
		}
		t.Cleanup(func() { _ = c.Close(t.Context()) }) // The context has ended, so this does not wait.
		return c.PublishAll(ctx, "calls", recordForEach(estateWidth)...).FirstErr()
	})
}

func manyQueues(t *testing.T, e *env, scale int) string { return fillQueues(t, e, 12*scale, 2_000_000) }

func manyJobs(t *testing.T, e *env, scale int) string { return fillQueues(t, e, 12, 2_000_000*scale) }

func fillQueues(t *testing.T, e *env, queues, jobs int) string {
	e.createTopic(t, "jobs", estateWidth, 1)
	ctx := deadline(t, 5*time.Minute)
	result := attempt(ctx, t, "queues", 1, queues, func(i int) error {
		return e.callAPI(ctx, http.MethodPut, fmt.Sprint("topics/jobs/subscriptions/team-", i), "{}")
	})
	var lines []byte
	for i := range jobs {
		lines = append(strconv.AppendInt(lines, int64(i), 10), '\n')
	}
	pub := exec.CommandContext(ctx, filepath.Join(binaries, "trunkline"), "--context", e.Context(), "pub", "jobs")
	pub.Stdin = strings.NewReader(string(lines))
	output, err := pub.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return result
}

func manyPartitions(t *testing.T, e *env, scale int) string {
	const total, width = 4096, 512
	ctx := deadline(t, 90*time.Second)
	topics := total / width * scale
	created := attempt(ctx, t, "topics", 1, topics, func(i int) error {
		_, err := e.client.Admin().CreateTopic(ctx, fmt.Sprint("wide-", i), client.TopicSpec{Partitions: width})
		return err
	})
	c := e.connect(t)
	return created + "\n" + attempt(ctx, t, "publishes to all partitions of a topic", 4, topics, func(i int) error {
		return c.PublishAll(ctx, fmt.Sprint("wide-", i), recordForEach(width)...).FirstErr()
	})
}

func largeRequests(t *testing.T, e *env, scale int) string {
	body := `{"value": "x", "headers": [` + strings.Repeat("{},", 1_750_000) + `{}]}`
	ctx := deadline(t, time.Minute)
	return attempt(ctx, t, "requests", scale, scale, func(int) error { return e.callAPI(ctx, http.MethodPost, "topics/control/records", body) })
}

func (e *env) callAPI(ctx context.Context, method, path, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+e.Brokers()[0].Admin+"/api/v1/"+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("X-Trunkline-Console", "1")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		answer, _ := io.ReadAll(resp.Body) // The status is enough without it.
		return fmt.Errorf("%s: %s", resp.Status, answer)
	}
	return nil
}

func manyMQTTGroups(t *testing.T, e *env, scale int) string {
	const groupsOfService, readings = 80, 2000
	exchange := func(c *rawmqtt.Conn, p rawmqtt.Packet) error {
		require.NoError(t, c.Send(p))
		answer, err := c.Receive()
		require.NoError(t, err)
		if answer.Code() > 1 {
			return fmt.Errorf("reason code %#x", answer.Code())
		}
		return nil
	}
	connect := func(id string) *rawmqtt.Conn {
		c, err := rawmqtt.Dial(e.MQTTAddresses()[0], rawmqtt.V5, 5*time.Minute)
		require.NoError(t, err)
		t.Cleanup(func() { c.Close() })
		require.NoError(t, exchange(c, rawmqtt.Packet{Type: rawmqtt.Connect, ClientID: id, Clean: true}))
		return c
	}
	var service *rawmqtt.Conn
	result := attempt(t.Context(), t, "shared subscriptions", 1, 5*groupsOfService*scale, func(i int) error {
		if i%groupsOfService == 0 {
			service = connect(fmt.Sprint("service-", i))
		}
		filter := fmt.Sprintf("$share/workers/sites/%d/#", i)
		return exchange(service, rawmqtt.Packet{Type: rawmqtt.Subscribe, ID: 1, Filters: []string{filter}, Options: []byte{1}})
	})
	meter := connect("meter")
	for i := range readings {
		require.NoError(t, exchange(meter, rawmqtt.Packet{Type: rawmqtt.Publish, ID: 1, QoS: 1, Topic: fmt.Sprint("meters/", i), Payload: "x"}))
	}
	return result
}
