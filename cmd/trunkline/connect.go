package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/cmd/internal/health"
	"github.com/trunkline/trunkline/cmd/internal/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// callLimit bounds one administrative call.
const callLimit = 15 * time.Second

// connect opens a client for a context file.
func connect(ctx context.Context, file string, more ...client.Option) (*client.Client, error) {
	if file == "" {
		return nil, errors.New("no cluster: give --context FILE or set TRUNKLINE_CONTEXT (`trunkline local up` prints one)")
	}
	cf, err := client.LoadContext(file)
	if err != nil {
		return nil, err
	}
	opts, err := cf.Options()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	opts = append(opts, client.WithName("trunkline-cli"), client.WithLogger(slog.New(warnings())))
	tries := &dialTeller{to: forPeople(os.Stderr), since: time.Now()}
	c, err := client.Connect(ctx, cf.Brokers, append(append(opts, client.WithHooks(tries)), more...)...)
	tries.over.Store(true)
	if err != nil {
		return nil, fmt.Errorf("connect to %v: %w", cf.Brokers, refusal(err))
	}
	return c, nil
}

// warnings writes what somebody has to do something about, as a CA or token that was changed; a command that runs on would only stand still.
func warnings() slog.Handler {
	return slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})
}

// refusal returns why a broker did not let the client in, if that is what happened: all say the same, and others that are down do not matter.
func refusal(err error) error {
	if refused, ok := errors.AsType[*protocol.Error](err); ok && refused.Code == protocol.CodeUnauthorized {
		return refused
	}
	return err
}

// dialTeller writes one line when no broker has answered for a while: a command that waits in silence seems to hang.
type dialTeller struct {
	to    io.Writer
	since time.Time
	over  atomic.Bool // also once it was said
}

// dialPatience is longer than a cluster takes to start, or an address to fail where others work.
const dialPatience = 2 * time.Second

// OnDialFailed implements client.HookDialFailed.
func (d *dialTeller) OnDialFailed(_ string, err error) {
	if time.Since(d.since) > dialPatience && !d.over.Swap(true) {
		_, _ = fmt.Fprintf(d.to, "no broker answers yet, trying for %v: %v\n", callLimit, err)
	}
}

// listedBy adds to the error of a call for something that is not there which command lists what is.
func listedBy(command string, err error) error {
	if errors.Is(err, client.ErrNotFound) {
		return fmt.Errorf("%w; `%s` lists them", err, command)
	}
	return err
}

// withAdmin runs one bounded administrative call.
func withAdmin(ctx context.Context, file string, do func(context.Context, *client.Admin) error) error {
	return withBoundedClient(ctx, file, func(ctx context.Context, c *client.Client) error { return do(ctx, c.Admin()) })
}

// withBoundedClient is withAdmin for who needs the client itself.
func withBoundedClient(ctx context.Context, file string, do func(context.Context, *client.Client) error) (err error) {
	c, err := connect(ctx, file)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	defer func() { err = errors.Join(err, c.Close(ctx)) }()
	return whyLate(ctx, c.Admin(), do(ctx, c))
}

// administer makes a command of one bounded administrative call.
func administer(contextFile *string, run func(context.Context, *client.Admin, *cobra.Command, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return withAdmin(cmd.Context(), *contextFile, func(ctx context.Context, a *client.Admin) error { return run(ctx, a, cmd, args) })
	}
}

// whyLate adds to the error of a call that took too long who did not answer: a cluster that lost the majority of its metadata's voters lists
// its topics, and waits for ever with a change.
func whyLate(ctx context.Context, a clusterAdmin, err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callLimit/5)
	defer cancel()
	brokers, failed := a.ClusterStatus(ctx)
	if failed != nil {
		return err
	}
	var causes []string
	var silent []protocol.BrokerID
	for _, b := range brokers {
		if b.Err != nil {
			silent = append(silent, b.ID)
		} else if b.OfflineTotal > 0 {
			causes = append(causes, fmt.Sprintf("broker %d has %s offline", b.ID, phrase.Plural(b.OfflineTotal, "replica")))
		}
	}
	if len(silent) > 0 {
		causes = append(causes, "no answer from "+phrase.Brokers(silent))
	}
	if (&health.Facts{Brokers: brokers}).MetadataLeader() == 0 {
		causes = append(causes, "the cluster's metadata has no leader, so a change may still be made later")
	}
	if len(causes) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s; see `trunkline cluster health`", err, strings.Join(causes, ", and "))
}
