package suites

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/kafka"
	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const toxiproxyURL = "http://127.0.0.1:8474"

// layout describes a cluster. Broker N listens on 127.0.0.N:9092.
type layout struct {
	brokers int
	// defaultPartitions is the size of topics that are created on first use. With 0, none are.
	defaultPartitions int
	// proxied makes clients connect through Toxiproxy.
	proxied       bool
	shortSessions bool
	acls          bool
}

func (l layout) minSession() time.Duration {
	if l.shortSessions {
		return time.Second
	}
	return 6 * time.Second
}

func host(id int) string { return fmt.Sprintf("127.0.0.%d", id) }

func (l layout) advertised(id int) string {
	switch {
	case l.proxied:
		return fmt.Sprintf("localhost:%d", 29090+id)
	case id == 1:
		return "localhost:9092"
	}
	return host(id) + ":9092"
}

type cluster interface {
	Stop(ctx context.Context, id int) error
	Start(ctx context.Context, id int) error
	Log(id int) string
}

// startCluster starts brokers that run until the suite ends, and then keeps their logs.
func (r *run) startCluster(l layout) {
	start := r.startTrunkline
	if onKafka {
		start = r.startKafka
	}
	if l.proxied {
		r.startToxiproxy(l)
	}
	c := start(l)
	r.Cleanup(func() {
		for id := 1; id <= l.brokers; id++ {
			text, err := os.ReadFile(c.Log(id))
			assert.NoError(r, err)
			assert.NoError(r, os.WriteFile(filepath.Join(r.logs, fmt.Sprint("broker-", id)), text, 0o600))
		}
	})
	r.replaceDocker(c)
}

func (r *run) startTrunkline(l layout) cluster {
	dir := r.TempDir()
	bin, err := commands.Build(dir, "trunklined")
	require.NoError(r, err)
	spec := localcluster.Spec{Dir: dir, Brokers: l.brokers, Binary: filepath.Join(bin, "trunklined"), Tied: true, Kafka: true}
	spec.Config = map[string]string{
		"kafka.auto_create_topics":  strconv.FormatBool(l.defaultPartitions > 0),
		"kafka.default_partitions":  strconv.Itoa(max(1, l.defaultPartitions)),
		"kafka.min_session_timeout": l.minSession().String(),
	}
	for id := 1; id <= l.brokers; id++ {
		spec.Places = append(spec.Places, localcluster.Place{Host: host(id), Env: []string{"TRUNKLINE_KAFKA_ADVERTISE=" + l.advertised(id)}})
	}
	c, err := localcluster.Up(programtest.Context(r.T), spec)
	require.NoError(r, err)
	r.Cleanup(func() { assert.NoError(r, c.Down(r.Context())) }) // The context has ended, so the brokers are killed.
	if l.acls {
		programtest.EnableACLs(r.T, c.Context())
	}
	return c
}

// startKafka gives the suite a listener of its own, so that its proxies do not disturb replication.
func (r *run) startKafka(l layout) cluster {
	configure := func(id int, properties string) string {
		if l.acls {
			properties += "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS\n"
		}
		return strings.NewReplacer(
			"\nlisteners=", "\nlisteners=SUITE://"+host(id)+":9092,",
			"\nadvertised.listeners=", "\nadvertised.listeners=SUITE://"+l.advertised(id)+",",
		).Replace(properties) + fmt.Sprintf(`listener.security.protocol.map=SUITE:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
auto.create.topics.enable=%t
num.partitions=%d
group.min.session.timeout.ms=%d
`, l.defaultPartitions > 0, max(1, l.defaultPartitions), l.minSession().Milliseconds())
	}
	ctx, cancel := context.WithTimeout(r.Context(), 3*programtest.Patience)
	defer cancel()
	system, err := kafka.StartSmallCluster(ctx, r.TempDir(), l.brokers, configure)
	require.NoError(r, err)
	r.Cleanup(func() { assert.NoError(r, system.Close(r.Context())) })
	return kafkaCluster{system}
}

type kafkaCluster struct{ driver.System }

func (k kafkaCluster) Log(id int) string { return k.Nodes()[id-1].Log }

func (r *run) startToxiproxy(l layout) {
	var proxies []string
	for id := 1; id <= l.brokers; id++ {
		proxies = append(proxies,
			fmt.Sprintf(`{"name": "kafka%d", "listen": %q, "upstream": "%s:9092", "enabled": true}`, id, l.advertised(id), host(id)))
	}
	config := filepath.Join(r.TempDir(), "proxies.json")
	require.NoError(r, os.WriteFile(config, []byte("["+strings.Join(proxies, ",")+"]"), 0o600))
	programtest.Start(r.T, nil, []string{"env", "LOG_LEVEL=error", filepath.Join(installed, "toxiproxy")}, "-host=127.0.0.1", "-config="+config)
}

// replaceDocker serves the commands `docker compose stop|start|logs ... kafka-N`, with which sarama controls brokers.
func (r *run) replaceDocker(c cluster) {
	var stopped sync.Map // by ID; as with Docker, starting a running broker does nothing
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		id, err := strconv.Atoi(strings.TrimPrefix(request.FormValue("service"), "kafka-"))
		switch command := request.FormValue("command"); {
		case err != nil:
		case command == "stop":
			stopped.Store(id, true)
			err = c.Stop(request.Context(), id)
		case command == "start":
			if _, ok := stopped.LoadAndDelete(id); ok {
				err = c.Start(request.Context(), id)
			}
		case command == "logs":
			http.ServeFile(w, request, c.Log(id))
		default:
			err = fmt.Errorf("unknown command %q", command)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	r.Cleanup(server.Close)
	dir := r.TempDir()
	script := "#!/bin/bash\nexec curl -sS --fail-with-body --noproxy '*' \"" + server.URL + "?command=$2&service=${!#}\"\n"
	require.NoError(r, os.WriteFile(filepath.Join(dir, "docker"), []byte(script), 0o700))
	r.env = append(r.env, "PATH="+dir+":"+os.Getenv("PATH"))
}

func (r *run) advertisedRequests() map[kmsg.Key]bool {
	client, err := kgo.NewClient(kgo.SeedBrokers(host(1) + ":9092"))
	require.NoError(r, err)
	defer client.Close()
	response, err := kmsg.NewPtrApiVersionsRequest().RequestWith(programtest.Context(r.T), client)
	require.NoError(r, err)
	advertised := map[kmsg.Key]bool{}
	for _, key := range response.ApiKeys {
		advertised[kmsg.Key(key.ApiKey)] = true
	}
	return advertised
}
