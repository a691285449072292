package mqttclients

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/xslices"
)

// TestClients checks each feature with each client. Publishers and subscribers are on different brokers.
func TestClients(t *testing.T) {
	requireClients(t)
	c := startTrunkline(t, localcluster.Spec{})
	tcp := endpoint{}.at(c.Cluster.MQTTAddresses()...)
	for name, check := range map[string]func(*user){
		"qos": checkQoS, "retained": checkRetained, "will": checkWill, "offline": checkOffline, "shared": checkShared, "properties": checkProperties,
	} {
		t.Run(name, func(t *testing.T) { eachClient(t, tcp, check) })
	}
	t.Run("websocket", func(t *testing.T) {
		eachClient(t, endpoint{WebSocket: true}.at(c.webSockets()...), checkTransport)
	})
}

// checkQoS checks that a message arrives with the lower of its own QoS and that of the subscription.
func checkQoS(u *user) {
	topic := u.root + "/a b/*.ü/" // Other servers translate or refuse these characters.
	subscribers := []subscriber{
		u.subscribe(options{Topic: topic}), u.subscribe(options{Topic: u.root + "/+/+/+", QoS: 1}), u.subscribe(options{Topic: u.root + "/#", QoS: 2}),
	}
	want := make([][]message, len(subscribers))
	for qos := range 3 {
		payloads := numbers(50*qos, 50*qos+50)
		u.publish(options{Topic: topic, QoS: qos}, payloads...)
		for granted, s := range subscribers {
			want[granted] = append(want[granted], plain(topic, min(qos, granted), payloads...)...)
			await(len(want[granted]), s)
		}
	}
	for granted, s := range subscribers {
		s.expect(want[granted]...)
	}
}

func checkRetained(u *user) {
	kept, deleted := u.root+"/kept", u.root+"/deleted"
	u.publish(options{Topic: kept, QoS: 1, Retain: true}, "old", "new")
	u.publish(options{Topic: deleted, QoS: 2, Retain: true}, "value", "")
	s := u.subscribe(options{Topic: u.root + "/+", QoS: 2})
	u.publish(options{Topic: kept, QoS: 2, Retain: true}, "live")
	s.expect(message{Topic: kept, QoS: 1, Retain: true, Payload: "new"}, message{Topic: kept, QoS: 2, Payload: "live"})
	u.subscribe(options{Topic: kept, QoS: 2}).expect(message{Topic: kept, QoS: 2, Retain: true, Payload: "live"})
}

// checkWill checks that only the client that vanishes leaves a will.
func checkWill(u *user) {
	wills, id := u.root+"/will", unique()
	watcher := u.subscribe(options{Topic: wills, QoS: 1})
	if u.name == mosquitto.name { // mosquitto_sub asks for its will when it is interrupted.
		u.publish(options{Topic: u.root, QoS: 1, Will: wills}, "bye")
	} else {
		require.NoError(u, u.subscribe(options{Topic: u.root, QoS: 1, Will: wills}).Stop())
	}
	require.NoError(u, u.subscribe(options{ID: id, Topic: u.root, QoS: 1, Will: wills}).Signal(syscall.SIGKILL))
	watcher.expect(plain(wills, 1, id)...)
}

// checkOffline checks that a session collects messages while its client is away, and resumes on another broker.
func checkOffline(u *user) {
	session := options{ID: unique(), Persistent: true, Topic: u.root, QoS: 2}
	require.NoError(u, u.subscribe(session).Stop())
	u.publish(options{Topic: u.root, QoS: 1}, numbers(0, 300)...)
	session.Topic += "/other" // The programs always subscribe, but the messages must come from the stored subscription.
	s := u.subscribe(session)
	u.publish(options{Topic: u.root, QoS: 2}, "live")
	s.expect(append(plain(u.root, 1, numbers(0, 300)...), plain(u.root, 2, "live")...)...)
}

// checkShared checks that two members of a group divide the messages, and that another group gets all of them.
func checkShared(u *user) {
	join := func(group string) subscriber {
		return u.subscribe(options{Topic: "$share/" + group + "/" + u.root + "/+", QoS: 1})
	}
	first, second, alone := join("pair"), join("pair"), join("alone")
	var want []message
	// Nothing tells when the second member has reached every partition, so messages are published until both have some.
	for round := 0; len(first.messages()) == 0 || len(second.messages()) == 0; round++ {
		require.Less(u, round, 20, "one member gets all messages")
		topic := fmt.Sprint(u.root, "/", round)
		u.publish(options{Topic: topic, QoS: 1}, numbers(0, 100)...)
		want = append(want, plain(topic, 1, numbers(0, 100)...)...)
		require.ElementsMatch(u, want, await(len(want), first, second))
	}
	require.ElementsMatch(u, want, await(len(want), alone))
}

func sampleProperties(responseTopic string) *properties {
	return &properties{
		User:        [][2]string{{"z", "1"}, {"z", "2"}, {"a", "3"}, {"trunkline-qos", "0"}},
		ContentType: "text/plain", ResponseTopic: responseTopic, CorrelationData: "call-7", Expiry: 1000,
	}
}

// checkProperties checks that live and retained messages keep their properties, and that a 3.1.1 client gets none.
func checkProperties(u *user) {
	live := u.subscribe(options{Topic: u.root, QoS: 1})
	newUser(u.T, u.library, 5, u.endpoints[1:]).publish(options{Topic: u.root, QoS: 1, Retain: true, Properties: sampleProperties("answers")}, "text")
	for i, s := range []subscriber{live, u.subscribe(options{Topic: u.root, QoS: 1})} {
		want := message{Topic: u.root, QoS: 1, Retain: i == 1, Payload: "text"}
		if u.version == 5 {
			want.User, want.ContentType, want.ResponseTopic, want.CorrelationData = "z:1 z:2 a:3 trunkline-qos:0", "text/plain", "answers", "call-7"
			want.Format, want.Expiry = "1", await(1, s)[0].Expiry
			require.InDelta(u, 900, want.Expiry, 100)
		}
		s.expect(want)
	}
}

// checkTransport sends messages of each QoS, one of which spans many frames, and lets a connection break.
func checkTransport(u *user) {
	s := u.subscribe(options{Topic: u.root, QoS: 2})
	var want []message
	for qos := range 3 {
		payloads := append(numbers(0, 50), strings.Repeat("large", 40_000))
		u.publish(options{Topic: u.root, QoS: qos}, payloads...)
		want = append(want, plain(u.root, qos, payloads...)...)
		await(len(want), s)
	}
	id := unique()
	require.NoError(u, u.subscribe(options{ID: id, Topic: u.root + "/other", QoS: 1, Will: u.root}).Signal(syscall.SIGKILL))
	s.expect(append(want, plain(u.root, 1, id)...)...)
}

// admitDevices turns access control on, and lets the identity device use the names under device/.
func (c trunkline) admitDevices(t *testing.T) {
	c.tool(t, "access create device")
	c.tool(t, "access grant device publish mqtt --key-prefix device/")
	c.tool(t, "access grant device consume mqtt --key-prefix device/")
	c.tool(t, "access on --yes")
}

func (c trunkline) ca(t *testing.T) string {
	file, err := client.LoadContext(c.Cluster.Context())
	require.NoError(t, err)
	return file.CA
}

// checkSecure runs checkTransport over each transport that has TLS.
func (c trunkline) checkSecure(t *testing.T, login endpoint) {
	t.Run("tls", func(t *testing.T) { eachClient(t, login.at(c.Cluster.MQTTTLSAddresses()...), checkTransport) })
	login.WebSocket = true
	t.Run("wss", func(t *testing.T) { eachClient(t, login.at(c.webSockets()...), checkTransport) })
}

func TestToken(t *testing.T) {
	requireClients(t)
	c := startTrunkline(t, localcluster.Spec{MQTTSecure: true, Config: map[string]string{"mqtt.websocket_tls": "true"}})
	c.admitDevices(t)
	login := endpoint{CA: c.ca(t), Token: c.tool(t, "access add-token device")}
	c.checkSecure(t, login)
	t.Run("quic", func(t *testing.T) {
		var bridges []string
		for _, e := range login.at(c.Cluster.MQTTQUICAddresses()...) {
			bridge := freeAddress(t)
			_, port, _ := strings.Cut(bridge, ":")
			program := programtest.Python(installed, "python/quic_bridge.py")
			programtest.Start(t, nil, program, port, e.Host, fmt.Sprint(e.Port), e.CA).AwaitLines([]string{"listening"})
			bridges = append(bridges, bridge)
		}
		eachClient(t, endpoint{Token: login.Token}.at(bridges...), checkTransport)
	})
	t.Run("refused", func(t *testing.T) {
		eachClient(t, login.at(c.Cluster.MQTTTLSAddresses()...), func(u *user) {
			for _, token := range []string{"", "tl_wrong"} {
				o := options{endpoint: u.endpoints[0], Topic: u.root, QoS: 1}
				o.Token = token
				require.Error(u, u.start("subscribe", o, nil).Wait())
			}
		})
	})
}

func TestCertificate(t *testing.T) {
	requireClients(t)
	clientCA, cert, key := clientCertificate(t)
	c := startTrunkline(t, localcluster.Spec{MQTTSecure: true, Config: map[string]string{
		"tls.client_ca": clientCA, "mqtt.websocket_tls": "true", "mqtt.listen": `""`,
	}}, client.WithClientCertificate(cert, key))
	operator, err := client.LoadContext(c.Cluster.Context())
	require.NoError(t, err)
	operator.Cert, operator.Key = cert, key
	text, err := json.Marshal(operator)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(c.Cluster.Context(), text, 0o600))
	c.admitDevices(t)
	c.tool(t, "access add-certificate device --name device")
	c.checkSecure(t, endpoint{CA: c.ca(t), Cert: cert, Key: key})
}

// TestFailover kills the broker of a publisher and a subscriber in the middle of a stream at QoS 2. Both must reconnect
// through a load balancer by themselves, and each message must arrive once and in order. The client that does not come
// back leaves its will.
func TestFailover(t *testing.T) {
	requireClients(t)
	c := startTrunkline(t, localcluster.Spec{})
	addrs := c.Cluster.MQTTAddresses()
	const count = 400
	var inputs []*os.File
	var subscribers []subscriber
	var checks []func()
	for _, l := range libraries {
		for version := range versions {
			u := newUser(t, l, version, endpoint{}.at(balance(t, addrs), balance(t, addrs)))
			s := u.subscribe(options{Persistent: true, Topic: u.root, QoS: 2})
			read, write, err := os.Pipe()
			require.NoError(t, err)
			defer read.Close()
			defer write.Close()
			publisher := u.start("publish", options{Persistent: true, Topic: u.root, QoS: 2}, read)
			inputs, subscribers = append(inputs, write), append(subscribers, s)
			checks = append(checks, func() {
				await(count, s)
				require.NoError(t, write.Close())
				require.NoError(t, publisher.Wait())
				s.expect(plain(u.root, 2, numbers(0, count)...)...)
			})
		}
	}
	direct, lost := newUser(t, paho, 5, endpoint{}.at(addrs...)), unique()
	direct.subscribe(options{ID: lost, Topic: direct.root, QoS: 1, Will: "wills"})
	watcher := direct.subscribe(options{Topic: "wills", QoS: 1})

	feed := func(from, to int) {
		for _, input := range inputs {
			_, err := input.WriteString(lines(numbers(from, to)))
			require.NoError(t, err)
		}
	}
	feed(0, 1)
	for _, s := range subscribers {
		await(1, s)
	}
	feed(1, count/2)
	await(2, subscribers[0])
	require.NoError(t, c.Cluster.Kill(t.Context(), 1))
	t.Log("messages before the kill:", xslices.Map(subscribers, func(s subscriber) int { return len(s.messages()) }))
	feed(count/2, count)
	for _, check := range checks {
		check()
	}
	watcher.expect(plain("wills", 1, lost)...)
}

// TestBurst publishes from MQTT.js without waiting for any acknowledgement.
func TestBurst(t *testing.T) {
	requireClients(t)
	c := startTrunkline(t, localcluster.Spec{})
	payloads := numbers(0, 10_000)
	for version, name := range versions {
		for _, o := range []options{{QoS: 1}, {QoS: 2}, {QoS: 2, Persistent: true}} {
			t.Run(fmt.Sprintf("%s-qos%d-persistent-%t", name, o.QoS, o.Persistent), func(t *testing.T) {
				u := newUser(t, mqttJS, version, endpoint{}.at(c.Cluster.MQTTAddresses()...))
				o.Topic = u.root
				s := u.subscribe(o)
				u.publish(o, payloads...)
				s.expect(plain(u.root, o.QoS, payloads...)...)
			})
		}
	}
}

// clientCertificate creates a CA and a certificate for the name device with the commands of the manual.
func clientCertificate(t *testing.T) (ca, cert, key string) {
	dir := t.TempDir()
	ca, cert, key = filepath.Join(dir, "ca.pem"), filepath.Join(dir, "device.pem"), filepath.Join(dir, "device-key.pem")
	caKey := filepath.Join(dir, "ca-key.pem")
	create := strings.Fields("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes")
	programtest.Run(t, "", create, "-subj", "/CN=devices", "-keyout", caKey, "-out", ca)
	programtest.Run(t, "", create, "-subj", "/CN=device", "-keyout", key, "-out", cert, "-CA", ca, "-CAkey", caKey,
		"-addext", "basicConstraints=CA:false", "-addext", "extendedKeyUsage=clientAuth")
	return ca, cert, key
}
