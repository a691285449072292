package mqttclients

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const bridgeConfig = `listener %s 127.0.0.1
allow_anonymous true
user root
connection %s
address %s
bridge_protocol_version %[2]s
topic %[4]s/# both 1
`

// TestBridge connects a Mosquitto server to the cluster with each version of the protocol.
func TestBridge(t *testing.T) {
	requireClients(t)
	c := startTrunkline(t, localcluster.Spec{})
	for _, version := range []string{"mqttv31", "mqttv311", "mqttv50"} {
		t.Run(version, func(t *testing.T) {
			addr, config := freeAddress(t), filepath.Join(t.TempDir(), "mosquitto.conf")
			host, port, _ := net.SplitHostPort(addr)
			centre, site := newUser(t, mosquitto, 4, endpoint{}.at(c.Cluster.MQTTAddresses()...)), newUser(t, mosquitto, 4, endpoint{}.at(addr))
			door, setting := options{Topic: site.root + "/door", QoS: 1}, options{Topic: site.root + "/setting", QoS: 1, Retain: true}
			require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, bridgeConfig, port, version, c.Cluster.MQTTAddresses()[0], site.root), 0o600))
			programtest.Start(t, nil, []string{"mosquitto"}, "-c", config)
			for _, value := range []string{"first", "live"} { // the first value shows that the bridge has subscribed
				centre.publish(setting, value)
				programtest.Eventually(t, func(ctx context.Context) error {
					got, _ := exec.CommandContext(ctx, "mosquitto_sub", "-h", host, "-p", port, "-t", setting.Topic, "--retained-only", "-C", "1", "-W", "1").Output()
					if strings.TrimSpace(string(got)) != value {
						return fmt.Errorf("the site retains %q instead of %q", got, value)
					}
					return nil
				})
			}
			near, far := site.subscribe(door), centre.subscribe(door)
			site.publish(door, "up")
			far.expect(plain(door.Topic, 1, "up")...)
			centre.publish(door, "down")
			near.expect(plain(door.Topic, 1, "up", "down")...)
		})
	}
}
