package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// unopened is the method Unopened of a subscription or a reader.
type unopened func() map[protocol.Partition]error

// err returns an error for the partitions that have no stream, with the reason of the first; nil if no attempt has failed.
func (u unopened) err() error {
	all := u()
	for _, p := range slices.Sorted(maps.Keys(all)) {
		if all[p] != nil {
			return fmt.Errorf("%s could not be opened: %w", phrase.Plural(len(all), "partition"), all[p])
		}
	}
	return nil
}

// pending reports whether partitions are being opened and none has failed: it is too early to say that they have no records, or why none come.
func (u unopened) pending() bool { return len(u()) > 0 && u.err() == nil }

// watchReplica returns an error once a reader has waited callTimeout for a connection to the one broker that it reads
// from, and prints a note before that. It returns nil when ctx ends.
func watchReplica(ctx context.Context, id protocol.BrokerID, brokers func() []client.Broker, closed unopened, stderr io.Writer) error {
	reached, said := time.Now(), false
	for wait.For(ctx, time.Second) {
		why := closed.err()
		switch {
		case why == nil || slices.ContainsFunc(brokers(), func(b client.Broker) bool { return b.ID == id && b.Connected }):
			reached, said = time.Now(), false
		case time.Since(reached) >= callTimeout:
			return fmt.Errorf("--replica %d: no connection to this broker for %v, and no other broker can serve its replicas: %w", id, callTimeout, why)
		case time.Since(reached) >= dialReportDelay && !said:
			said = true
			_, _ = fmt.Fprintf(stderr, "broker %d has not answered yet; trying for up to %v: %v\n", id, callTimeout, why)
		}
	}
	return nil
}

// reportLimits has a client say once, and in plain words, that a limit is used up.
func reportLimits(to io.Writer) []client.Option {
	l := &limitReporter{Handler: warningHandler(), to: to}
	return []client.Option{client.WithHooks(l), client.WithLogger(slog.New(l))}
}

// limitReporter writes one line when partitions have to wait because a limit is used up: their records do not come.
type limitReporter struct {
	slog.Handler
	to   io.Writer
	once sync.Once
}

// OnRetry implements client.HookRetry.
func (l *limitReporter) OnRetry(e client.RetryEvent) {
	if errors.Is(e.Err, protocol.ErrOverloaded) {
		l.once.Do(func() { _, _ = fmt.Fprintf(l.to, "some partitions are not delivering records: %v\n", e.Err) })
	}
}

// Handle implements slog.Handler. It leaves out the library's warning of the same.
func (l *limitReporter) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if err, ok := a.Value.Any().(error); ok && errors.Is(err, protocol.ErrOverloaded) {
			return nil
		}
	}
	return l.Handler.Handle(ctx, r)
}
