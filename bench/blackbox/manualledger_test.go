//go:build mix

package blackbox

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// exception names a block of a page or section by a text that it holds; "" names all of them.
type exception struct{ place, holds, why string }

// notRun are the blocks of the manual that TestProcedures does not run.
var notRun = []exception{
	{"README", "make build", "CI does it"},
	{"README", "make test", "CI does it"},
	{"README", "broker 1", "a diagram"},
	{"README", "kcat -b", "needs kcat, which make kafka-clients installs and tests"},
	{"README", "import kafka", "needs kafka-python, likewise"},
	{"kafka", "", "settings of the listener and of Kafka's own programs"},
	{"kafka#Move from Kafka", "", "need Apache Kafka; make kafka-import runs them"},
	{"README", "mosquitto_pub", "needs Mosquitto's clients, which make mqtt-clients installs and tests"},
	{"mqtt", "", "need MQTT clients; make mqtt-clients tests the settings, and the tool's tests the commands"},
	{"security", "--key-pattern", "needs devices; the tests of packages access and backend cover these rules"},
	{"disaster-recovery#Continuous backup", "s3://backups", "needs a bucket; the tests of package broker enable an archive on existing data"},
	{"disaster-recovery#Recover a topic", "restore-topic", "TestRestoreTopic runs it"},
	{"disaster-recovery#Recover a topic", "unreplicated/1", "TestTheTailCompletesTheArchive of trunklined covers it"},
	{"recovery", "copy_of", "needs copies of the disks of a running cluster; the tests of package broker rename them"},
	{"security", "oidc_issuer", "needs an identity provider"},
	{"disaster-recovery#A standby site", "", "need a store and two sites; make sites and the tests of package broker run them"},
	{"tutorial", "", "TestTutorial runs it"},
	{"examples", "", "TestExamples runs them"},
	{"install", "apt-get install", "make deploy-packages does it, on machines with systemd"},
	{"install", "systemctl enable --now", "the same"},
	{"install", "docker compose", "needs a Docker engine; deploy/packages checks the files only"},
	{"install#Production", "", "make production runs it, on machines with systemd"},
	{"kubernetes", "", "need Kubernetes; make helm-test runs the chart"},
	{"networking", "listeners:", "needs further addresses; the tests of package broker cover listeners"},
	{"networking", "listen devices", "needs HAProxy, which make haproxy tests"},
	{"install#Definitions", "", "the tool's tests cover these commands"},
	{"disaster-recovery#Data loss", "Recoveries have skipped", "output"},
	{"benchmarks", "", "measurements, which need an idle machine"},
}

func (e exception) covers(s step) bool {
	return s.in(e.place) && s.block != "" && strings.Contains(s.block, e.holds)
}

func excepted(s step) bool {
	return slices.ContainsFunc(notRun, func(e exception) bool { return e.covers(s) })
}

// requireAll requires that every step in a block of the manual was carried out or is in notRun, and that notRun names nothing else.
func (l ledger) requireAll(t *testing.T) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root(t), "docs", "*.md"))
	require.NoError(t, err)
	steps := stepsOf(t, "README")
	for _, file := range files {
		steps = append(steps, stepsOf(t, strings.TrimSuffix(filepath.Base(file), ".md"))...)
	}
	for _, s := range steps {
		if s.block != "" && !l[s] && !excepted(s) {
			t.Errorf("%s.md: nobody runs this; add it to a procedure, or with a reason to notRun:\n%s", s.page, s.text)
		}
	}
	for _, e := range notRun {
		if !slices.ContainsFunc(steps, e.covers) {
			t.Errorf("%s has no block with %q any more: remove it from notRun (%s)", e.place, e.holds, e.why)
		}
	}
}
