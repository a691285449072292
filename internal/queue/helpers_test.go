package queue

import (
	"context"
	"log/slog"
	"testing"
)

// strict is a log that fails the test when a queue says that it was wrong.
type strict struct {
	slog.Handler
	t *testing.T
}

func strictly(t *testing.T) func(*Config) {
	return func(cfg *Config) { cfg.Log = slog.New(strict{slog.DiscardHandler, t}) }
}

func (s strict) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelError }

func (s strict) Handle(_ context.Context, r slog.Record) error {
	s.t.Errorf("%s", r.Message)
	return nil
}

func (s strict) WithAttrs([]slog.Attr) slog.Handler { return s }
func (s strict) WithGroup(string) slog.Handler      { return s }
