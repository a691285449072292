package main

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/alarm"
	"github.com/trunkline/trunkline/internal/ops/console"
	"github.com/trunkline/trunkline/protocol"
)

func consoleCommand(contextFile *string) *cobra.Command {
	var listen, alarms string
	cmd := &cobra.Command{
		Use: "console", Short: "Serve the web console on this machine", Args: cobra.NoArgs,
		Long: `Serve the web console on this machine with the rights of the context file, and print its address.

The address contains a secret, without which other users of this machine have no access. Every broker serves the same
console on its admin port, where users log in with their own tokens.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := connect(cmd.Context(), *contextFile) // so that mistakes show here, and not in the browser
			if err != nil {
				return err
			}
			if err := c.Close(cmd.Context()); err != nil {
				return err
			}
			ln, err := (&net.ListenConfig{}).Listen(cmd.Context(), "tcp", listen)
			if err != nil {
				return fmt.Errorf("--listen: %w", err)
			}
			if addr, ok := ln.Addr().(*net.TCPAddr); !ok || !addr.IP.IsLoopback() {
				return errors.Join(errors.New("--listen must be a loopback address, like 127.0.0.1:8080; for remote access, use the console that each broker serves"), ln.Close())
			}
			var raw [24]byte
			_, _ = rand.Read(raw[:]) // never fails: crypto/rand
			secret := base64.RawURLEncoding.EncodeToString(raw[:])
			url := fmt.Sprintf("http://%s/#token=%s", ln.Addr(), secret)
			if err := printValue(cmd, fields{"url": url}, url); err != nil {
				return errors.Join(err, ln.Close())
			}
			return serveConsole(cmd.Context(), ln, *contextFile, alarms, secret)
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:0", "loopback TCP address to listen on; port 0 picks a free port")
	cmd.Flags().StringVar(&alarms, "alarms-topic", alarm.DefaultTopic, "topic that the brokers write alarms to (their alarms.topic)")
	return cmd
}

// serveConsole serves until ctx ends. The holder of the secret has the rights of the context file, and nobody else has any.
func serveConsole(ctx context.Context, ln net.Listener, contextFile, alarms, secret string) error {
	transport := ctx.Value(transportKey{}) // the contexts of requests do not derive from ctx
	pages := console.New(console.Config{Trusted: true, AlarmsTopic: alarms, Connect: func(ctx context.Context, token string, more ...client.Option) (*client.Client, error) {
		if subtle.ConstantTimeCompare([]byte(token), []byte(secret)) != 1 {
			return nil, protocol.Errorf(protocol.CodeUnauthorized, "use the address that `trunkline console` printed")
		}
		return connect(context.WithValue(ctx, transportKey{}, transport), contextFile, more...)
	}})
	server := &http.Server{Handler: pages, ReadHeaderTimeout: 5 * time.Second}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	err := server.Serve(ln)
	if errors.Is(err, http.ErrServerClosed) {
		err = nil
	}
	return errors.Join(err, pages.Close())
}
