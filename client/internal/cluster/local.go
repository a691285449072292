package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

var errRelayedOnly = errors.New("this client reaches other brokers only through the broker on its own machine")

// isLocalSeed reports whether a seed has the form name@host:port, which a broker writes into its own context file.
// Older clients cannot resolve it, and use the advertised address beside it.
func isLocalSeed(addr string) bool { return strings.Contains(addr, "@") }

// withoutName returns the address to dial for a seed.
func withoutName(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	if _, host, named := strings.Cut(host, "@"); named {
		return net.JoinHostPort(host, port)
	}
	return addr
}

// usableSeeds leaves out the advertised address for SeedsOnly, because a load balancer may lead to another broker.
func (cfg *Config) usableSeeds() []string {
	if i := slices.IndexFunc(cfg.Seeds, isLocalSeed); i >= 0 && cfg.SeedsOnly {
		return cfg.Seeds[i : i+1]
	}
	return cfg.Seeds
}

// doThroughSeed is DoOn for SeedsOnly.
func (c *Cluster) doThroughSeed(ctx context.Context, id protocol.BrokerID, req *wire.Request) (*wire.Response, error) {
	for {
		list, changed := c.connected()
		err := c.unreachable()
		if len(list) > 0 {
			var resp *wire.Response
			if resp, err = askThrough(ctx, list[0], id, req); err == nil {
				return resp, nil
			}
		}
		if len(list) > 0 && list[0].Err() == nil || len(list) == 0 && conn.Permanent(err) || sleep(ctx, longDelay, changed, c.ctx.Done()) != nil {
			return nil, fmt.Errorf("broker %d: %w", id, ended(ctx, err))
		}
		if c.ctx.Err() != nil {
			return nil, context.Cause(c.ctx)
		}
	}
}

func askThrough(ctx context.Context, cn *conn.Conn, id protocol.BrokerID, req *wire.Request) (*wire.Response, error) {
	if cn.Broker() == id {
		return cn.Request(ctx, req)
	}
	resp, err := cn.Forward(ctx, id, req)
	if err == nil && resp.Error != nil {
		return nil, resp.Error.Err()
	}
	return resp, err
}
