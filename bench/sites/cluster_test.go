//go:build sites

package sites

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/bench/proxy"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/benchkit/mixedload"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

var distant = proxy.TCPSettings{Ways: proxy.Ways{ToTarget: proxy.Way{Delay: 25 * time.Millisecond}, ToClient: proxy.Way{Delay: 25 * time.Millisecond}}}

// cluster has several sites. They communicate only through the store, which is a round trip of 50 ms from each.
type cluster struct {
	*testing.T
	bin, dir, url, key string
	retention          time.Duration
	link               *proxy.TCP
	sites              map[string]*localcluster.Cluster
	endpoints          mixedload.Endpoints
}

func newCluster(t *testing.T, store string) *cluster {
	c := &cluster{T: t, bin: must(commands.Build(t.TempDir(), "trunklined", "trunkline")), dir: t.TempDir(), sites: map[string]*localcluster.Cluster{}}
	c.retention = 24 * time.Hour
	c.link = must(proxy.NewTCP(proxy.TCPConfig{Listen: "127.0.0.1:0", Target: store}))
	t.Cleanup(func() { _ = c.link.Close() })
	require.NoError(t, c.link.Set(distant))
	c.url, c.key = storeURL(c.link.Addr()), filepath.Join(c.dir, "key")
	require.NoError(t, os.WriteFile(c.key, []byte(rand.Text()+rand.Text()), 0o600))
	c.endpoints = mixedload.Endpoints{Native: client.ContextFile{CA: filepath.Join(c.dir, "pki/ca.pem")}, Transport: &http.Transport{}}
	return c
}

// addSite starts a site. All but the first are standbys.
func (c *cluster) addSite(name string, brokers int) {
	site, err := localcluster.Up(programtest.Context(c.T), localcluster.Spec{
		Dir: filepath.Join(c.dir, name), Brokers: brokers, Binary: filepath.Join(c.bin, "trunklined"), Kafka: true, MQTT: true, Tied: true,
		Config: map[string]string{
			"archive.url": c.url, "archive.key_file": c.key, "archive.site": name, "archive.standby": fmt.Sprint(len(c.sites) > 0),
			"archive.retention": c.retention.String(),
			"tls.dev_dir":       filepath.Join(c.dir, "pki"), "mqtt.rules": localcluster.List("orders/{key}=" + mixedload.Topic),
		},
	})
	require.NoError(c, err)
	c.sites[name] = site
	c.Cleanup(func() {
		c.kill(name)
		for _, b := range site.Brokers() { //nolint:misspell // the flag -artifacts keeps the logs
			require.NoError(c, os.WriteFile(filepath.Join(c.ArtifactDir(), fmt.Sprint(name, b.ID, ".log")), must(os.ReadFile(site.Log(b.ID))), 0o600))
		}
	})
	e := &c.endpoints
	for _, b := range site.Brokers() {
		e.Native.Brokers, e.Kafka = append(e.Native.Brokers, b.Listen), append(e.Kafka, b.Kafka)
		e.MQTT, e.HTTP = append(e.MQTT, "tcp://"+b.MQTT), append(e.HTTP, "http://"+b.Admin)
	}
}

func (c *cluster) kill(site string) {
	for _, b := range c.sites[site].Brokers() {
		if b.PID != 0 {
			require.NoError(c, c.sites[site].Kill(context.Background(), b.ID))
		}
	}
}

func (c *cluster) restart(site string) {
	for _, b := range c.sites[site].Brokers() {
		require.NoError(c, c.sites[site].Spawn(b.ID))
	}
}

func (c *cluster) tool(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), programtest.Patience)
	defer cancel()
	cmd, stderr := exec.CommandContext(ctx, filepath.Join(c.bin, "trunkline"), args...), new(bytes.Buffer)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%.2000s%s", args, err, out, stderr)
	}
	return string(out), err
}

func (c *cluster) succeeds(out string, err error) string {
	c.Helper()
	require.NoError(c, err)
	return out
}

func (c *cluster) on(site string, args ...string) string {
	c.Helper()
	return c.succeeds(c.tool(append(args, "--context", filepath.Join(c.dir, site, "context.json"))...))
}

func (c *cluster) publish(site, topic, value string) {
	c.Helper()
	cmd := exec.CommandContext(programtest.Context(c.T), filepath.Join(c.bin, "trunkline"), "pub", topic, "--context", filepath.Join(c.dir, site, "context.json"))
	cmd.Stdin = strings.NewReader(value)
	out, err := cmd.CombinedOutput()
	require.NoError(c, err, "%s", out)
}

func (c *cluster) read(site, topic string) string {
	c.Helper()
	return c.on(site, "read", topic, "--stop-at-end")
}

func (c *cluster) archive(verb string, args ...string) (string, error) {
	return c.tool(append([]string{"archive", verb, c.url, "--key-file", c.key}, args...)...)
}

// restore starts a copy under the name "drill", which stop removes.
func (c *cluster) restore(args ...string) (stop func(), err error) {
	dir := filepath.Join(c.dir, "drill")
	_, err = c.tool(append([]string{"local", "up", "--dir", dir, "--restore", c.url, "--key-file", c.key}, args...)...)
	return func() { _, _ = c.tool("local", "down", "--dir", dir) }, err // a failed start may have left nothing
}

// awaitRole waits until all brokers of a site have caught up, and either serve or do not.
func (c *cluster) awaitRole(site string, active bool) {
	c.Helper()
	for _, b := range c.sites[site].Brokers() {
		programtest.Eventually(c.T, func(ctx context.Context) error {
			for _, path := range []string{"/readyz?caught-up", "/readyz"} {
				resp, err := http.DefaultClient.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.Admin+path, nil)))
				if err != nil {
					return err
				}
				if _ = resp.Body.Close(); (resp.StatusCode == http.StatusOK) != (active || path != "/readyz") {
					return fmt.Errorf("broker %d of %s: %s: %s", b.ID, site, path, resp.Status)
				}
			}
			return nil
		})
	}
}
