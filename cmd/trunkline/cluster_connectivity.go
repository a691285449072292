package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
)

// connectivityRow is the result of connecting to one address over both transports.
type connectivityRow struct {
	Address string        `json:"address"`
	QUIC    connectResult `json:"quic"`
	TCP     connectResult `json:"tcp"`
}

// connectResult is the result of one attempt to connect.
type connectResult struct {
	OK     bool   `json:"ok"`
	TookMS int64  `json:"took_ms"`
	Error  string `json:"error,omitempty"`

	err     error
	brokers []string // the addresses that the cluster advertises
}

func (r connectResult) String() string {
	if !r.OK {
		return "failed"
	}
	return fmt.Sprintf("ok, %d ms", r.TookMS)
}

func clusterConnectivity(contextFile *string) *cobra.Command {
	var limit time.Duration
	cmd := &cobra.Command{
		Use: "connectivity", Short: "Check whether this machine reaches every broker over QUIC and over TCP", Args: cobra.NoArgs,
		Long: `Check whether this machine reaches every broker over QUIC and over TCP.

The command tries the addresses in the context file and those that the brokers advertise, whatever --transport says.
The exit code is 0 if every attempt succeeds, 2 if some fail, and 1 if all fail.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			addrs, opts, err := loadContext(cmd.Context(), *contextFile)
			if err != nil {
				return err
			}
			rows := checkConnectivity(addrs, func(addr string, t client.Transport) connectResult {
				ctx, cancel := context.WithTimeout(cmd.Context(), limit)
				defer cancel()
				return tryConnect(ctx, addr, slices.Concat(opts, []client.Option{client.WithTransport(t), client.WithLogger(slog.New(slog.DiscardHandler))}))
			})
			return cmp.Or(cmd.Context().Err(), reportConnectivity(cmd, rows))
		},
	}
	cmd.Flags().DurationVar(&limit, "timeout", 3*time.Second, "maximum wait for each connection")
	return withJSON(cmd)
}

func tryConnect(ctx context.Context, addr string, opts []client.Option) connectResult {
	begun := time.Now()
	c, err := client.Connect(ctx, []string{addr}, opts...)
	took := time.Since(begun).Milliseconds()
	if err != nil {
		err = unwrapUnauthorized(err)
		return connectResult{TookMS: took, Error: phrase.Error(err), err: err}
	}
	defer func() { _ = c.Close(ctx) }() // the client has sent nothing that could be lost
	return connectResult{OK: true, TookMS: took, brokers: xslices.Map(c.Brokers(), func(b client.Broker) string { return b.Listen })}
}

// checkConnectivity tries the seeds, and then the other addresses that they advertise.
func checkConnectivity(seeds []string, try func(addr string, t client.Transport) connectResult) []connectivityRow {
	tryAll := func(addrs []string) []connectivityRow {
		rows := make([]connectivityRow, len(addrs))
		var wg sync.WaitGroup
		for i, addr := range addrs {
			rows[i].Address = addr
			wg.Go(func() { rows[i].QUIC = try(addr, client.TransportQUIC) })
			wg.Go(func() { rows[i].TCP = try(addr, client.TransportTCP) })
		}
		wg.Wait()
		return rows
	}
	rows := tryAll(seeds)
	var others []string
	for _, r := range rows {
		for _, addr := range slices.Concat(r.QUIC.brokers, r.TCP.brokers) {
			if !slices.Contains(seeds, addr) && !slices.Contains(others, addr) {
				others = append(others, addr)
			}
		}
	}
	return append(rows, tryAll(others)...)
}

// reportConnectivity prints the rows, and returns the error that sets the exit code.
func reportConnectivity(cmd *cobra.Command, rows []connectivityRow) error {
	err := list(cmd, "ADDRESS\tQUIC\tTCP", rows, func(r connectivityRow) string { return fmt.Sprintf("%s\t%v\t%v", r.Address, r.QUIC, r.TCP) })
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(rows, func(r connectivityRow) bool { return r.QUIC.OK || r.TCP.OK }) {
		return fmt.Errorf("cannot connect to any broker; %s over QUIC: %w; over TCP: %w", rows[0].Address, rows[0].QUIC.err, rows[0].TCP.err)
	}
	advice := strings.Join(xslices.Map(rows, connectivityRow.advice), "")
	if advice == "" {
		return nil
	}
	if wantsJSON(cmd) {
		return exitCode(health.Warning)
	}
	_, err = io.WriteString(cmd.OutOrStdout(), advice)
	return cmp.Or[error](err, exitCode(health.Warning))
}

// advice explains a failure. It is empty if both transports work.
func (r connectivityRow) advice() string {
	switch {
	case r.QUIC.OK && r.TCP.OK:
		return ""
	case r.TCP.OK:
		return fmt.Sprintf("\n%s: TCP works but QUIC does not, so UDP is probably blocked: %s\n"+
			"  Clients fall back to TCP unless their transport is quic. Open the UDP port, or set the transport to tcp.\n", r.Address, r.QUIC.Error)
	case r.QUIC.OK:
		return fmt.Sprintf("\n%s: QUIC works but TCP does not: %s\n"+
			"  Clients cannot fall back where UDP is blocked. Open the TCP port, and check that the broker is upgraded and accepts TCP.\n", r.Address, r.TCP.Error)
	default:
		return fmt.Sprintf("\n%s: neither transport works, so the broker is down or unreachable.\n  QUIC: %s\n  TCP: %s\n", r.Address, r.QUIC.Error, r.TCP.Error)
	}
}
