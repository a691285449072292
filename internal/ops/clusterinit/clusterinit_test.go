package clusterinit

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func snapshot(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(text)
		return err
	}))
	return files
}

func apply(t *testing.T, o Options, now time.Time) map[string]string {
	t.Helper()
	_, err := Run(o, now)
	require.NoError(t, err)
	return snapshot(t, o.Dir)
}

func write(t *testing.T, dir, name, text string) string {
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	return filepath.Join(dir, name)
}

func requireKeys(t *testing.T, config string, want map[string]string) {
	t.Helper()
	var s settings
	require.NoError(t, yaml.Unmarshal([]byte(config), &s))
	for key, value := range want {
		require.Equal(t, value, take(s, key), key)
	}
}

func TestLaterRunsKeepTheCAAndTheIDs(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "prod")
	first := apply(t, Options{Dir: dir, Hosts: []string{"b1", "b2"}, Kafka: new(true)}, start)
	require.Equal(t, first, apply(t, Options{Dir: dir, Hosts: []string{"B2.", "b1"}}, start.Add(year/2)))
	for _, name := range []string{caKeyFile, tokenFile, "b1/" + brokerKey, "b1/" + brokerTokens, "b1/" + installerFile} {
		info, err := os.Stat(filepath.Join(dir, name))
		require.NoError(t, err)
		require.Equal(t, secret, info.Mode(), name)
	}
	require.NotContains(t, first["b1/"+installerFile], first[caKeyFile])

	write(t, dir, settingsFile, "\ufeffauth:\r\nkafka: {advertise: 'k{id}.{host}:9092'}\r\nzone:\r\ndata_dir: /it's\r\n")
	last := apply(t, Options{Dir: dir, Hosts: []string{"b3"}, Remove: []string{"b2"}}, start)
	requireKeys(t, last["b3/"+brokerConfig], map[string]string{
		"cluster": "prod", "broker": "3", "seeds": "[b1:7401 b3:7401]", "kafka.tls": "true", "kafka.advertise": "k3.b3:9092", "auth.access_control": "true",
	})
	require.NoError(t, exec.Command("sh", "-n", filepath.Join(dir, "b3", installerFile)).Run())
	require.JSONEq(t, `{"brokers": ["b1:7400", "b3:7400"], "ca": "ca.pem", "token_file": "operator.token"}`, last[ContextFile])
	require.Equal(t, first["b1/"+brokerCert], last["b1/"+brokerCert])

	roots, later := x509.NewCertPool(), start.Add(year/4*3)
	roots.AppendCertsFromPEM([]byte(first[caFile]))
	for _, o := range []Options{{Dir: dir}, {Dir: dir, Renew: true}, {Dir: dir, AltNames: []string{"2001:db8::1"}}} {
		next := apply(t, o, later)
		require.NotEqual(t, last["b1/"+brokerKey], next["b1/"+brokerKey])
		require.Equal(t, first["b1/"+brokerTokens], next["b1/"+brokerTokens])
		pair, err := tls.X509KeyPair([]byte(next["b1/"+brokerCert]), []byte(next["b1/"+brokerKey]))
		require.NoError(t, err)
		for _, name := range append(o.AltNames, "b1") {
			_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: later.Add(year)})
			require.NoError(t, err)
		}
		last = next
	}
}

func TestMistakesChangeNothing(t *testing.T) {
	dir := t.TempDir()
	apply(t, Options{Dir: dir, Hosts: []string{"b1"}, Zones: []string{"a"}}, start)
	refused := func(reason string, o Options) {
		before := snapshot(t, dir)
		o.Dir, o.Renew = dir, true
		_, err := Run(o, start)
		require.ErrorContains(t, err, reason)
		require.Equal(t, before, snapshot(t, dir), reason)
	}
	for _, host := range []string{"", "../b2", "b2:7400", "root@b2", "b2,b3", "0.0.0.0"} {
		refused("not a host name", Options{Hosts: []string{host}})
	}
	refused("twice", Options{Hosts: []string{"b2", "B2"}})
	refused("b2 has no zone", Options{Hosts: []string{"b2"}})
	refused("one zone for each", Options{Zones: []string{"a"}})
	refused("cannot reach", Options{Hosts: []string{"localhost"}, Zones: []string{"a"}})
	refused("renamed", Options{Cluster: "other"})
	refused("must remain", Options{Hosts: []string{"b2"}, Zones: []string{"a"}, Remove: []string{"b1"}})
	for config, reason := range map[string]string{
		"data_dir: /d": "already in use", "": "full path", "join: [b9]": "only a single", "data_dir: /d\nauth: {tokens_file: f}": "add-token",
	} {
		refused(reason, Options{Hosts: []string{"b1"}, Adopt: write(t, t.TempDir(), "old.yaml", config)})
	}
	for text, reason := range map[string]string{
		"broker: 7": "remove broker", "tls: {client_ca: f}": "lock out", "[": settingsFile, "backup: {url: u}": "backup is not a configuration key",
		"archive: {retension: 1d}": "did you mean archive.retention?", "archive.url: u": "must be nested",
	} {
		write(t, dir, settingsFile, text)
		refused(reason, Options{})
	}
	for _, name := range []string{caKeyFile, caFile, inventoryFile} {
		require.NoError(t, os.Remove(filepath.Join(dir, name)))
		refused("restore", Options{})
	}
}

func TestAdoptionKeepsIdentityAndSettings(t *testing.T) {
	o := Options{Dir: t.TempDir(), Hosts: []string{"old", "new"}, Adopt: write(t, t.TempDir(), "old.yaml", `
broker: 4
data_dir: /srv/data
listen: 127.0.0.1:7000
auth: {anonymous: true}
kafka: {listen: "127.0.0.1:9092", default_partitions: 6}
mqtt: {websocket_listen: "127.0.0.1:8083", rules: ["m/{key}=meters"]}
`)}
	files := apply(t, o, start)
	requireKeys(t, files["old/"+brokerConfig], map[string]string{"cluster": "trunkline", "broker": "4", "data_dir": "/srv/data", "listen": "", "auth.anonymous": ""})
	requireKeys(t, files["new/"+brokerConfig], map[string]string{
		"broker": "5", "data_dir": "/var/lib/trunkline", "kafka.tls": "true", "kafka.default_partitions": "6",
		"mqtt.rules": "[m/{key}=meters]", "mqtt.websocket_listen": "0.0.0.0:8083", "mqtt.websocket_tls": "true",
	})
	require.Equal(t, files, apply(t, o, start))
}

func TestBrokersGetTheHashOfANewToken(t *testing.T) {
	o := Options{Dir: filepath.Join(t.TempDir(), "prod"), Hosts: []string{"b1"}}
	requireHashed := func(files map[string]string) {
		token := strings.TrimSpace(files[tokenFile])
		require.Equal(t, fmt.Sprintf("sha256:%x\n", sha256.Sum256([]byte(token))), files["b1/"+brokerTokens])
		require.NotContains(t, files["b1/"+installerFile], token)
	}
	first := apply(t, o, start)
	requireHashed(first)

	write(t, o.Dir, "b1/"+brokerTokens, first[tokenFile])
	o.Hosts = []string{"b2"}
	grown := apply(t, o, start)
	for _, host := range []string{"b1/", "b2/"} {
		require.Equal(t, first[tokenFile], grown[host+brokerTokens], "these brokers may run a release that reads no hashes")
	}
	require.NoError(t, os.Remove(filepath.Join(o.Dir, tokenFile)))
	requireHashed(apply(t, o, start))
}
