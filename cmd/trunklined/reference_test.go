package main

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/internal/reference"
)

func TestReferenceOfCommands(t *testing.T) {
	cmd := command()
	for _, key := range broker.Keys() { // These flags are in the reference of the configuration.
		require.NoError(t, cmd.Flags().MarkHidden(key.Flag()))
	}
	reference.Check(t, "commands.md", "trunklined", reference.Commands(t, cmd))
}

func TestReferenceOfConfiguration(t *testing.T) {
	defaults := reflect.ValueOf(broker.Config{}.WithDefaults())
	var rows [][]string
	for _, key := range broker.Keys() {
		require.NotEmpty(t, key.Doc, "%s needs a doc tag", key.Name)
		rows = append(rows, []string{reference.Code(key.Name), key.Type(), defaultOf(t, defaults, key.Name), key.Doc})
	}
	reference.Check(t, "configuration.md", "keys", reference.Table([]string{"Key", "Type", "Default", "Meaning"}, rows))
}

func TestReferenceOfKeysForClusterInit(t *testing.T) {
	var names string
	for _, key := range broker.Keys() {
		names += key.Name + "\n"
	}
	reference.Check(t, "../../internal/ops/clusterinit/keys.txt", "keys", names)
}

func TestReferenceOfListeners(t *testing.T) {
	rows := documentedFields(t, reflect.TypeFor[broker.ListenerConfig](), "")
	reference.Check(t, "configuration.md", "listeners", reference.Table([]string{"Key", "Meaning"}, rows))
}

// documentedFields returns the name and the doc tag of each key of a structure, and of those within it.
func documentedFields(t *testing.T, structure reflect.Type, prefix string) (rows [][]string) {
	for _, field := range reflect.VisibleFields(structure) {
		name := prefix + field.Tag.Get("yaml")
		if field.Type.Kind() == reflect.Struct {
			rows = append(rows, documentedFields(t, field.Type, name+".")...)
			continue
		}
		require.NotEmpty(t, field.Tag.Get("doc"), "%s needs a doc tag", name)
		rows = append(rows, []string{reference.Code(name), field.Tag.Get("doc")})
	}
	return rows
}

// defaultOf returns the value of a key in a configuration, as a user would write it.
func defaultOf(t *testing.T, value reflect.Value, key string) string {
	for name := range strings.SplitSeq(key, ".") {
		fields := reflect.VisibleFields(value.Type())
		i := slices.IndexFunc(fields, func(f reflect.StructField) bool { return f.Tag.Get("yaml") == name })
		require.GreaterOrEqual(t, i, 0, key)
		value = value.FieldByIndex(fields[i].Index)
	}
	switch v := value.Interface().(type) {
	case []broker.Member:
		return "this broker alone"
	case time.Duration:
		return zeroUnits.ReplaceAllString(v.String(), "$1")
	default:
		return cmp.Or(fmt.Sprint(v), "none")
	}
}

// zeroUnits matches the end of a duration such as 24h0m0s.
var zeroUnits = regexp.MustCompile(`([hm])(0m)?0s$`)

func TestReferenceOfMetrics(t *testing.T) {
	registry := prometheus.NewRegistry()
	startWithAllFeatures(t, registry)

	// Some components register their metrics in the background. If the page is stale, this waits for the deadline.
	current := reference.Block(t, "metrics.md", "metrics")
	deadline := time.Now().Add(10 * time.Second)
	for metricsTable(t, registry) != current && time.Now().Before(deadline) {
		time.Sleep(20 * time.Millisecond)
	}
	reference.Check(t, "metrics.md", "metrics", metricsTable(t, registry))
}

// startWithAllFeatures runs a broker with every component that has metrics, until the test ends.
func startWithAllFeatures(t *testing.T, registry *prometheus.Registry) {
	const anyPort = "127.0.0.1:0"
	cfg := broker.Config{
		DataDir: t.TempDir(), Listen: anyPort, RaftListen: anyPort, AdminListen: anyPort, Registerer: registry,
		Limits: broker.LimitsConfig{DiskReserve: 1}, Log: broker.LogConfig{Level: "error"},
		Kafka: broker.KafkaConfig{Listen: anyPort}, MQTT: broker.MQTTConfig{Listen: anyPort},
		Archive: broker.ArchiveConfig{URL: "file://" + t.TempDir()}, Alarms: broker.AlarmsConfig{Topic: "alarms"},
	}
	b, err := broker.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, b.Close()) })
	wait, err := watchAlarms(t.Context(), cfg, b)
	require.NoError(t, err)
	t.Cleanup(wait)
	require.Eventually(t, func() bool { return b.Ready() == nil }, 20*time.Second, 10*time.Millisecond)
}

// A prometheus.Desc shows its parts only as text.
var (
	descriptionParts = regexp.MustCompile(`fqName: "(\w+)", help: (".*?"), (?:unit: ".*", )?constLabels: {(.*)}, variableLabels: {(.*)}}$`)
	labelName        = regexp.MustCompile(`(\w+)(?:="[^"]*")?`)
)

// metricsTable uses the descriptions of the metrics, because one that has no sample yet cannot be gathered.
func metricsTable(t *testing.T, registry *prometheus.Registry) string {
	descriptions := make(chan *prometheus.Desc)
	go func() {
		registry.Describe(descriptions)
		close(descriptions)
	}()
	var texts []string
	for d := range descriptions { // The registry is locked until this loop ends, so nothing in it may fail.
		texts = append(texts, d.String())
	}
	var rows [][]string
	for _, text := range texts {
		parts := descriptionParts.FindStringSubmatch(text)
		require.NotNil(t, parts, text)
		help, err := strconv.Unquote(parts[2])
		require.NoError(t, err)
		var labels []string
		for _, label := range labelName.FindAllStringSubmatch(parts[3]+","+parts[4], -1) {
			labels = append(labels, label[1])
		}
		rows = append(rows, []string{reference.Code(parts[1]), reference.Code(labels...), help})
	}
	slices.SortFunc(rows, slices.Compare)
	rows = slices.CompactFunc(rows, slices.Equal) // Each value of a constant label has a description of its own.
	return reference.Table([]string{"Metric", "Labels", "Meaning"}, rows)
}
