package mqttclients

import (
	"context"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/ports"
	"github.com/trunkline/trunkline/internal/xslices"
)

const brokers = 3

// trunkline is a cluster that ends with its test.
type trunkline struct {
	*testbed.Bed
	bin string
}

func startTrunkline(t *testing.T, spec localcluster.Spec, opts ...client.Option) trunkline {
	t.Helper()
	bin, err := commands.Build(t.TempDir(), "trunklined", "trunkline")
	require.NoError(t, err)
	c := trunkline{testbed.New("mqtt-clients", t.Output()), bin}
	t.Cleanup(func() {
		if t.Failed() && c.Cluster != nil {
			programtest.ShowLogs(t.Output(), c.Cluster.Dir())
		}
		assert.NoError(t, c.Close(false))
	})
	spec.Brokers, spec.Binary, spec.MQTT = brokers, filepath.Join(bin, "trunklined"), true
	require.NoError(t, c.Up(t.Context(), spec, opts...))
	return c
}

// tool runs the operator's tool, and returns its output.
func (c trunkline) tool(t *testing.T, args string) string {
	t.Helper()
	program := []string{filepath.Join(c.bin, "trunkline"), "--context", c.Cluster.Context()}
	return strings.Join(programtest.Run(t, "", program, strings.Fields(args)...), "\n")
}

func (c trunkline) webSockets() []string {
	return xslices.Map(c.Cluster.Brokers(), func(b localcluster.Broker) string { return b.MQTTWebSocket })
}

func freeAddress(t *testing.T) string {
	t.Helper()
	addrs, err := ports.Reserve(t.TempDir(), 1)
	require.NoError(t, err)
	return addrs[0].String()
}

// balance starts a plain TCP load balancer and returns its address. It gives each connection to the next server that
// accepts it, beginning with the first.
func balance(t *testing.T, servers []string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var running sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	running.Go(func() {
		for turn := 0; ; turn++ {
			front, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer front.Close()
				for i := range servers {
					if back, err := net.Dial("tcp", servers[(turn+i)%len(servers)]); err == nil {
						splice(t.Context(), front.(*net.TCPConn), back.(*net.TCPConn))
						return
					}
				}
			})
		}
	})
	return listener.Addr().String()
}

func splice(ctx context.Context, front, back *net.TCPConn) {
	defer back.Close()
	defer context.AfterFunc(ctx, func() { front.Close(); back.Close() })()
	var directions sync.WaitGroup
	directions.Go(func() { io.Copy(back, front); back.CloseWrite() })
	directions.Go(func() { io.Copy(front, back); front.CloseWrite() })
	directions.Wait()
}
