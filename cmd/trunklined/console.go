package main

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync/atomic"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/cmd/internal/console"
	"github.com/trunkline/trunkline/protocol"
)

// brokerConsole is the console of a broker, which reaches the cluster through that broker with the tokens of those who use it.
type brokerConsole struct {
	*console.Console
	broker atomic.Pointer[broker.Broker] // nil while it starts: its admin port serves before
}

func newConsole(cfg broker.Config) *brokerConsole {
	host, _, _ := net.SplitHostPort(cfg.AdminListen) // Validate checked it
	ip := net.ParseIP(host)
	c := &brokerConsole{}
	proxies, _ := cfg.TrustedProxies() // Validate checked them
	c.Console = console.New(console.Config{
		TrustedProxies: proxies,
		Sessions: func() console.SessionStore {
			if b := c.broker.Load(); b != nil {
				return b
			}
			return nil
		},
		Audit: func(identity, remote, request string, err error) {
			if b := c.broker.Load(); b != nil {
				b.AuditHTTP(identity, remote, request, err)
			}
		},
		AlarmsTopic: cfg.Alarms.Topic,
		Local:       host == "localhost" || ip != nil && ip.IsLoopback(),
		Connect: func(ctx context.Context, token string, more ...client.Option) (*client.Client, error) {
			switch b := c.broker.Load(); {
			case b == nil:
				return nil, protocol.Errorf(protocol.CodeUnavailable, "the broker is starting")
			case token == "" && b.AsksForToken(): // to try would make health warn whenever somebody opens the login page
				return nil, client.ErrUnauthorized
			}
			where, err := client.LoadContext(filepath.Join(cfg.DataDir, "context.json"))
			if err != nil {
				return nil, fmt.Errorf("the broker is starting: %w", err)
			}
			where.TokenFile = "" // that is the operator's
			opts, err := where.Options()
			if err != nil {
				return nil, err
			}
			if token != "" {
				opts = append(opts, client.WithToken([]byte(token)))
			}
			return client.Connect(ctx, where.Brokers, append(append(opts, client.WithName("trunkline-console")), more...)...)
		},
	})
	return c
}
