package mqttclients

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
)

// installed is the directory of the clients.
var installed = os.Getenv("MQTT_CLIENTS")

func requireClients(t *testing.T) {
	if installed == "" {
		t.Skip("needs the clients that `make mqtt-clients` installs")
	}
}

// options tells a program what to do.
type options struct {
	endpoint
	Version    int         `json:"version"` // 4 stands for 3.1.1
	ID         string      `json:"id"`
	Persistent bool        `json:"persistent"`
	Will       string      `json:"will"`  // the will's topic; its payload is the ID
	Topic      string      `json:"topic"` // a name or a filter
	QoS        int         `json:"qos"`
	Retain     bool        `json:"retain"`
	Properties *properties `json:"properties"`
}

// endpoint says how to reach a broker. A CA turns TLS on.
type endpoint struct {
	Host      string `json:"host"`
	Port      uint16 `json:"port"`
	WebSocket bool   `json:"webSocket"`
	CA        string `json:"ca"`
	Cert      string `json:"cert"`
	Key       string `json:"key"`
	Token     string `json:"token"`
}

// at returns an endpoint like e for each address.
func (e endpoint) at(addrs ...string) (all []endpoint) {
	for _, addr := range addrs {
		parsed := netip.MustParseAddrPort(addr)
		e.Host, e.Port = parsed.Addr().String(), parsed.Port()
		all = append(all, e)
	}
	return all
}

// properties are those of MQTT 5. A message that has them also declares its payload to be text.
type properties struct {
	User            [][2]string `json:"user"`
	ContentType     string      `json:"contentType"`
	ResponseTopic   string      `json:"responseTopic"`
	CorrelationData string      `json:"correlationData"`
	Expiry          int         `json:"expiry"` // seconds
}

// library is a client under test.
type library struct {
	name    string
	command func(verb string, o options) []string
}

var (
	mosquitto = library{"mosquitto", mosquittoCommand}
	paho      = library{"paho", ownProgram(programtest.Python(installed, "python/with_paho.py")...)}
	mqttJS    = library{"mqttjs", ownProgram("node", filepath.Join(installed, "mqttjs", "client.js"))}
	libraries = []library{mosquitto, paho, mqttJS}

	versions = map[int]string{4: "3.1.1", 5: "5"}
)

func ownProgram(program ...string) func(string, options) []string {
	return func(verb string, o options) []string {
		text, _ := json.Marshal(o)
		return append(slices.Clip(program), verb, string(text))
	}
}

func mosquittoCommand(verb string, o options) []string {
	// Only the debugging output tells when the subscription is confirmed, and the program does not flush that.
	args := []string{"stdbuf", "-oL", "mosquitto_sub", "-d", "-F", "message|%t|%q|%r|%P|%C|%R|%D|%F|%E|%p"}
	if verb == "publish" {
		args = []string{"mosquitto_pub", "-l"}
	}
	add := func(wanted bool, more ...string) {
		if wanted {
			args = append(args, more...)
		}
	}
	add(true, "-h", o.Host, "-p", fmt.Sprint(o.Port), "-i", o.ID, "-t", o.Topic, "-q", fmt.Sprint(o.QoS))
	add(true, "-V", strings.ReplaceAll(versions[o.Version], ".", ""))
	add(o.CA != "", "--cafile", o.CA)
	add(o.Cert != "", "--cert", o.Cert, "--key", o.Key)
	add(o.Token != "", "-u", "ignored", "-P", o.Token)
	add(o.Persistent, "-c")
	// After a reconnection, libmosquitto counts each repeated QoS 2 message twice, and exits if that exceeds its limit of 20.
	add(verb == "subscribe" && o.Version == 5 && o.Persistent && o.QoS == 2, "-D", "connect", "receive-maximum", "65535")
	add(o.Will != "", "--will-topic", o.Will, "--will-payload", o.ID, "--will-qos", fmt.Sprint(o.QoS))
	add(o.Retain, "-r")
	if p := o.Properties; p != nil {
		for _, pair := range p.User {
			add(true, "-D", "publish", "user-property", pair[0], pair[1])
		}
		add(true, "-D", "publish", "content-type", p.ContentType, "-D", "publish", "response-topic", p.ResponseTopic,
			"-D", "publish", "correlation-data", p.CorrelationData, "-D", "publish", "payload-format-indicator", "1",
			"-D", "publish", "message-expiry-interval", fmt.Sprint(p.Expiry))
	}
	return args
}

// message is what a subscriber has printed.
type message struct {
	Topic                                                     string
	QoS                                                       int
	Retain                                                    bool
	User, ContentType, ResponseTopic, CorrelationData, Format string
	Expiry                                                    int
	Payload                                                   string
}

// plain returns messages without properties.
func plain(topic string, qos int, payloads ...string) (all []message) {
	for _, payload := range payloads {
		all = append(all, message{Topic: topic, QoS: qos, Payload: payload})
	}
	return all
}

func numbers(from, to int) (all []string) {
	for n := from; n < to; n++ {
		all = append(all, strconv.Itoa(n))
	}
	return all
}

// user is one test's use of a library. Each program that it starts connects to the next endpoint.
type user struct {
	*testing.T
	library
	version   int
	endpoints []endpoint
	root      string // the first levels of the test's own topic names
	started   int
}

var lastName atomic.Int64

// unique returns a new client ID or topic level.
func unique() string { return fmt.Sprint("n", lastName.Add(1)) }

func newUser(t *testing.T, l library, version int, endpoints []endpoint) *user {
	return &user{T: t, library: l, version: version, endpoints: endpoints, root: "device/" + unique()}
}

// eachClient runs a parallel test for each library and each version of the protocol.
func eachClient(t *testing.T, endpoints []endpoint, test func(*user)) {
	for _, l := range libraries {
		if l.name == mosquitto.name && endpoints[0].WebSocket { // Mosquitto 2.0 has WebSocket only in its server.
			continue
		}
		for version, name := range versions {
			t.Run(l.name+"-"+name, func(t *testing.T) {
				t.Parallel()
				test(newUser(t, l, version, endpoints))
			})
		}
	}
}

func (u *user) start(verb string, o options, input io.Reader) *programtest.Process {
	u.Helper()
	if o.Host == "" {
		o.endpoint = u.endpoints[u.started%len(u.endpoints)]
		u.started++
	}
	if o.Version = u.version; o.ID == "" {
		o.ID = unique()
	}
	command := u.command(verb, o)
	return programtest.Start(u.T, input, command[:1], command[1:]...)
}

func lines(payloads []string) string { return strings.Join(payloads, "\n") + "\n" }

func (u *user) publish(o options, payloads ...string) {
	u.Helper()
	p := u.start("publish", o, strings.NewReader(lines(payloads)))
	require.NoError(u, p.Wait())
	require.Empty(u, p.Lines(), "the broker has ended a connection")
}

type subscriber struct {
	*programtest.Process
	t *testing.T
}

// subscribe returns once the broker has confirmed the subscription.
func (u *user) subscribe(o options) subscriber {
	u.Helper()
	s := subscriber{u.start("subscribe", o, nil), u.T}
	programtest.Eventually(u.T, func(context.Context) error {
		s.RequireRunning()
		if got := s.Lines(); !slices.Contains(got, "subscribed") && !slices.Contains(got, fmt.Sprint("Subscribed (mid: 1): ", o.QoS)) {
			return fmt.Errorf("%s is not confirmed", o.Topic)
		}
		return nil
	})
	return s
}

func (s subscriber) messages() (all []message) {
	for _, line := range s.Lines() {
		if f := strings.SplitN(line, "|", 11); f[0] == "message" {
			qos, _ := strconv.Atoi(f[2])
			expiry, _ := strconv.Atoi(f[9])
			all = append(all, message{f[1], qos, f[3] == "1", f[4], f[5], f[6], f[7], f[8], expiry, f[10]})
		}
	}
	return all
}

// await waits until the subscribers together have at least count messages, and returns all of them.
func await(count int, subscribers ...subscriber) (all []message) {
	t := subscribers[0].t
	t.Helper()
	programtest.Eventually(t, func(context.Context) error {
		all = nil
		for _, s := range subscribers {
			s.RequireRunning()
			all = append(all, s.messages()...)
		}
		if len(all) < count {
			return fmt.Errorf("%d of %d messages have arrived", len(all), count)
		}
		return nil
	})
	return all
}

// expect waits for exactly these messages in this order, and then disconnects.
func (s subscriber) expect(want ...message) {
	s.t.Helper()
	await(len(want), s)
	require.NoError(s.t, s.Stop())
	require.Equal(s.t, want, s.messages())
}
