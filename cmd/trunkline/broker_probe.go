package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/internal/wait"
)

// defaultAdmin is the admin address of a broker whose configuration names none.
const defaultAdmin = "127.0.0.1:7402"

// maxProbeResponse bounds how much of an answer is read: a reason is a line.
const maxProbeResponse = 4 << 10

// brokerProbe asks a broker's admin endpoint, for health checks where there is nothing but this program.
func brokerProbe(contextFile *string) *cobra.Command {
	var admin string
	var ready, synced, caughtUp bool
	var limit, patience time.Duration
	cmd := &cobra.Command{
		Use: "probe", Short: "Check whether one broker is alive or ready, using its admin address", Args: cobra.NoArgs,
		Long: `Check whether one broker is alive, using its admin address. With --ready, check that it is serving.
With --caught-up, also check that its replicas have caught up and that no broker they need is down. If all brokers
pass that check, it is safe to restart one.

The exit code is 0 if the check passes. Otherwise it is 1, and the reason is printed.`,
		Example: `  trunkline broker probe
  trunkline broker probe --ready --admin 10.0.0.7:7402`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			path := "/livez"
			switch {
			case caughtUp:
				path = "/readyz?caught-up"
			case synced:
				path = "/readyz?synced"
			case ready:
				path = "/readyz"
			}
			for end := time.Now().Add(patience); ; {
				ctx, cancel := context.WithTimeout(cmd.Context(), limit)
				answer, err := probeAdmin(ctx, admin, path, *contextFile)
				cancel()
				if err == nil {
					_, err = fmt.Fprintln(cmd.OutOrStdout(), answer)
					return err
				}
				if !time.Now().Before(end) || !wait.For(cmd.Context(), pollInterval) {
					return err
				}
			}
		},
	}
	f := cmd.Flags()
	f.StringVar(&admin, "admin", defaultAdmin, "the broker's admin address")
	f.BoolVar(&ready, "ready", false, "check that the broker is serving")
	f.BoolVar(&synced, "synced", false, "check that the broker has caught up since its start; a standby can pass this too")
	f.BoolVar(&caughtUp, "caught-up", false, "check that the broker is serving and its replicas have caught up")
	f.DurationVar(&limit, "timeout", 10*time.Second, "maximum wait for the answer")
	f.DurationVar(&patience, "wait", 0, "repeat a failing check for this long")
	return cmd
}

// errBadRequest marks status 400. A broker answers a probe with it only if it has admin_tls and was sent plain HTTP.
var errBadRequest = errors.New("bad request")

// probeAdmin asks over HTTP, or HTTPS where the broker speaks that.
func probeAdmin(ctx context.Context, admin, path, contextFile string) (string, error) {
	address, secure := strings.CutPrefix(strings.TrimRight(admin, "/"), "https://") // people copy it from a browser
	address = strings.TrimPrefix(address, "http://")
	if !secure {
		answer, err := probe(ctx, http.DefaultClient, "http://"+address+path)
		if !errors.Is(err, errBadRequest) {
			return answer, err
		}
	}
	config, err := probeTLSConfig(address, contextFile)
	if err != nil {
		return "", err
	}
	return probe(ctx, &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}, "https://"+address+path)
}

// probeTLSConfig says which certificate a broker with admin_tls must show: one that a client with the context file would accept. Whoever listens on
// this machine may show any: a broker's certificate seldom names loopback, and the probe sends no secret.
func probeTLSConfig(address, contextFile string) (*tls.Config, error) {
	secure := &tls.Config{MinVersion: tls.VersionTLS13}
	if host, _, _ := net.SplitHostPort(address); host == "localhost" || net.ParseIP(host).IsLoopback() {
		secure.InsecureSkipVerify = true //nolint:gosec // see above
		return secure, nil
	}
	if contextFile == "" {
		return secure, nil
	}
	where, err := client.LoadContext(contextFile)
	if err != nil {
		return nil, err
	}
	secure.ServerName = where.ServerName
	if where.CA != "" {
		pem, err := textfile.Read(where.CA)
		if err != nil {
			return nil, fmt.Errorf("context: ca: %w", err)
		}
		secure.RootCAs = x509.NewCertPool()
		secure.RootCAs.AppendCertsFromPEM(pem)
	}
	return secure, nil
}

// probe returns the answer, or what is wrong as an error.
func probe(ctx context.Context, c *http.Client, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", fmt.Errorf("--admin: %w", err)
	}
	resp, err := c.Do(req)
	if err != nil {
		return "", fmt.Errorf("the broker is not responding at --admin, which must be its admin_listen: %w", err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxProbeResponse))
	if err != nil {
		return "", fmt.Errorf("the broker's answer was cut short: %w", err)
	}
	answer := strings.TrimSpace(string(text))
	if resp.StatusCode == http.StatusBadRequest {
		return "", fmt.Errorf("%s: %w: %s", url, errBadRequest, answer)
	}
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", url, answer)
	}
	return answer, nil
}
