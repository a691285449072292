package mqttclients

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	// caseLimit ends a test of the suite that waits for something that never comes. The longest one needs 25 s.
	caseLimit = time.Minute
	// lanes is how many servers of each kind share the work. The tests use fixed client IDs and topics, so that one server
	// can take only one at a time, and they mostly sleep.
	lanes = 3

	passed = "passed"
)

var (
	suite = os.Getenv("MQTT_SUITE")
	cases = flag.String("cases", "", "run only the tests of paho.mqtt.testing whose version and name match this expression")
)

// explained says why Trunkline fails a test. An explanation counts only if Mosquitto fails that test too.
var explained = map[string]string{
	"5 test_subscribe_failure": "It expects the reason 0x80 (unspecified error), and gets 0x87 (not authorised).",
	"5 test_server_keep_alive": "It expects a Server Keep Alive of 60 s, which is optional. Trunkline accepts the client's value.",
	"5 test_flow_control2":     "It tries to exceed the Receive Maximum, which is 65535, the number of packet IDs.",
}

// suiteCase is one test of the suite.
type suiteCase struct {
	version, script, name string
	mosquitto, trunkline  string // the verdicts
}

func (c *suiteCase) String() string { return c.version + " " + c.name }

// TestConformance runs each test of paho.mqtt.testing in a process of its own, against Mosquitto and against Trunkline.
// Trunkline is behind a load balancer, so that a test's connections go to different brokers.
func TestConformance(t *testing.T) {
	if suite == "" {
		t.Skip("needs the suite that `make mqtt-conformance` installs")
	}
	all := listCases(t)
	t.Run("servers", func(t *testing.T) {
		for lane := range min(lanes, len(all)) {
			run := func(name string, start func(*testing.T) string, result func(*suiteCase) *string) {
				t.Run(fmt.Sprint(name, "-", lane), func(t *testing.T) {
					addr := start(t)
					t.Parallel()
					for i := lane; i < len(all); i += lanes {
						*result(all[i]) = all[i].run(t, addr)
					}
				})
			}
			run("mosquitto", mosquittoForSuite, func(c *suiteCase) *string { return &c.mosquitto })
			run("trunkline", trunklineForSuite, func(c *suiteCase) *string { return &c.trunkline })
		}
	})
	require.False(t, t.Failed(), "a server did not run")
	for _, c := range all {
		if c.trunkline != passed && (c.mosquitto == passed || explained[c.String()] == "") {
			t.Errorf("%s must pass on Trunkline", c)
		}
	}
	printTable(all)
}

// listCases finds the tests in both scripts, including will_message_test, which unittest would miss.
func listCases(t *testing.T) (all []*suiteCase) {
	method, wanted := regexp.MustCompile(`def (test\w+|\w+_test)\(self\)`), regexp.MustCompile(*cases)
	for _, s := range [][2]string{{"3.1.1", "client_test.py"}, {"5", "client_test5.py"}} {
		script := filepath.Join(suite, "interoperability", s[1])
		text, err := os.ReadFile(script)
		require.NoError(t, err)
		for _, m := range method.FindAllStringSubmatch(string(text), -1) {
			if c := (&suiteCase{version: s[0], script: script, name: m[1]}); wanted.MatchString(c.String()) {
				all = append(all, c)
			}
		}
	}
	require.NotEmpty(t, all)
	return all
}

func (c *suiteCase) run(t *testing.T, addr string) (verdict string) {
	ctx, cancel := context.WithTimeout(t.Context(), caseLimit)
	defer cancel()
	_, port, _ := strings.Cut(addr, ":")
	output, err := exec.CommandContext(ctx, "python3", "-u", "python/suite_case.py", c.script, c.name, port).CombinedOutput()
	if err == nil {
		return passed
	}
	if verdict = "failed"; ctx.Err() != nil {
		verdict = "timed out"
	}
	t.Logf("%s %s: %v\n%s", c, verdict, err, output)
	return verdict
}

func printTable(all []*suiteCase) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "VERSION\tTEST\tMOSQUITTO\tTRUNKLINE")
	var mosquitto, trunkline int
	for _, c := range all {
		if c.mosquitto == passed {
			mosquitto++
		}
		note := ""
		if c.trunkline == passed {
			trunkline++
		} else {
			note = "  " + explained[c.String()]
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s%s\n", c.version, c.name, c.mosquitto, c.trunkline, note)
	}
	fmt.Fprintf(w, "\tpassed of %d\t%d\t%d\n", len(all), mosquitto, trunkline)
}

// mosquittoConfig keeps a server that root starts from changing to a user that cannot read its files.
const mosquittoConfig = `listener %s 127.0.0.1
allow_anonymous true
acl_file %s
set_tcp_nodelay true
user root
`

// mosquittoRights withholds the messages of one topic, but Mosquitto still confirms a subscription to it. Refusing that
// takes a plug-in that conda-forge's build lacks.
const mosquittoRights = `topic deny test/nosubscribe
topic readwrite #
topic readwrite $TopicA/B
`

func mosquittoForSuite(t *testing.T) string {
	addr, dir := freeAddress(t), t.TempDir()
	_, port, _ := strings.Cut(addr, ":")
	config, rights := filepath.Join(dir, "mosquitto.conf"), filepath.Join(dir, "acl")
	require.NoError(t, os.WriteFile(rights, []byte(mosquittoRights), 0o600))
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, mosquittoConfig, port, rights), 0o600))
	server := programtest.Start(t, nil, []string{"mosquitto"}, "-c", config)
	programtest.Eventually(t, func(context.Context) error {
		server.RequireRunning()
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return addr
}

func trunklineForSuite(t *testing.T) string {
	// No rule can deny, so prefixes cover the suite's names except test/nosubscribe. A rule with a prefix does not admit
	// the group of the shared subscription, whose name therefore has a topic of its own.
	c := startTrunkline(t, localcluster.Spec{Config: map[string]string{"mqtt.rules": localcluster.List("client_test5/{key}=shared")}})
	c.tool(t, "topic create shared")
	c.tool(t, "access create anonymous")
	c.tool(t, "access grant anonymous publish *")
	c.tool(t, "access grant anonymous consume shared")
	for _, prefix := range []string{"Topic", "/Topic", "$Topic"} {
		c.tool(t, "access grant anonymous consume mqtt --key-prefix "+prefix)
	}
	c.tool(t, "access on --yes")
	// The suite waits only 0.5 s for a CONNACK, and the first client makes the cluster create its topics.
	newUser(t, mosquitto, 5, endpoint{}.at(c.Cluster.MQTTAddresses()...)).publish(options{Topic: "Topic", QoS: 1, Retain: true, Persistent: true}, "x", "")
	return balance(t, c.Cluster.MQTTAddresses())
}
