package kafkaclients

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/ports"
)

// workerConfig has the settings that a distributed worker requires. Its plug-in discovery only saves time at the start.
const workerConfig = `bootstrap.servers=%s
listeners=http://%s
group.id=%[3]s
config.storage.topic=%[3]s-configs
offset.storage.topic=%[3]s-offsets
status.storage.topic=%[3]s-status
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
plugin.discovery=service_load
`

// TestConnect copies a file through a topic. A second worker then takes over, which knows the connectors and their
// positions only from Connect's compacted topics and from the sink's group. It must not repeat or skip a line.
func TestConnect(t *testing.T) {
	t.Parallel()
	s, dir := newSession(t), t.TempDir()
	topic := s.createTopic("lines", 1, nil)
	addrs, err := ports.Reserve(filepath.Join(dir, "ports"), 1)
	require.NoError(t, err)
	config, source, sink := filepath.Join(dir, "worker.properties"), filepath.Join(dir, "source"), filepath.Join(dir, "sink")
	for name, text := range map[string]string{config: fmt.Sprintf(workerConfig, target.bootstrap, addrs[0], s.name), source: "", sink: ""} {
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
	connectors := map[string]map[string]string{
		"source": {"connector.class": "FileStreamSource", "file": source, "topic": topic},
		"sink":   {"connector.class": "FileStreamSink", "file": sink, "topics": topic},
	}

	var want []string
	for round := range 2 {
		worker := s.start("", java("connect", "org.apache.kafka.connect.cli.ConnectDistributed"), config)
		if round == 0 {
			for name, settings := range connectors {
				s.eventually(func(ctx context.Context) error {
					worker.RequireRunning()
					return put(ctx, fmt.Sprintf("http://%s/connectors/%s-%s/config", addrs[0], s.name, name), settings)
				})
			}
		}
		for range 100 {
			want = append(want, fmt.Sprintf("line %d", len(want)))
		}
		s.appendLines(source, want[len(want)-100:])
		s.eventually(func(context.Context) error {
			worker.RequireRunning()
			if got := len(programtest.ReadLines(s.T, sink)); got < len(want) {
				return fmt.Errorf("the sink has %d of %d lines", got, len(want))
			}
			return nil
		})
		require.EqualError(t, worker.Stop(), "exit status 143") // A JVM exits like this after SIGTERM.
		require.Equal(t, want, programtest.ReadLines(s.T, sink))
	}
}

func (s *session) appendLines(name string, lines []string) {
	file, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
	require.NoError(s, err)
	defer file.Close()
	_, err = fmt.Fprintln(file, strings.Join(lines, "\n"))
	require.NoError(s, err)
}

func put(ctx context.Context, url string, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, _ = io.ReadAll(response.Body); response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return nil
}
