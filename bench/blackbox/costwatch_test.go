package blackbox

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/tracing"
)

// BenchmarkConsoleAndTracing compares the throughput of a cluster that nobody watches with that while the console is open, and with
// that while every record carries a trace context and 1 % of them are sampled.
func BenchmarkConsoleAndTracing(b *testing.B) {
	const records = 200_000 // about as long as the console waits between two looks
	e := up(b, 3, map[string]string{"alarms.topic": "alarms"})
	e.costTopic(b, "plain")
	e.costTopic(b, "traced")
	plain, traced := newPipeline(b, e.connect(b), "plain"), newPipeline(b, e.connect(b, client.WithHooks(exportingHook(b))), "traced")
	traced.contexts = requestContexts(b.Context(), 100)

	baseline := func(b *testing.B) func() float64 { return func() float64 { return plain.rate(b, records) } }
	b.Run("console", func(b *testing.B) {
		paired(b, "records/s", 30, baseline(b), func() float64 {
			defer openConsole(b, e.Brokers()[0].Admin)()
			return plain.rate(b, records)
		})
	})
	b.Run("tracing", func(b *testing.B) {
		paired(b, "records/s", 30, baseline(b), func() float64 { return traced.rate(b, records) })
	})
}

// exportingHook sends spans by OTLP to a collector that drops them.
func exportingHook(b *testing.B) *tracing.Hook {
	b.Helper()
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	b.Cleanup(collector.Close)
	exporter, err := otlptracehttp.New(b.Context(), otlptracehttp.WithEndpointURL(collector.URL+"/v1/traces"))
	require.NoError(b, err)
	// Spans are sent at once, so that the round that has made them pays for it.
	tracers := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter, sdktrace.WithBatchTimeout(100*time.Millisecond)),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(0.01))))
	b.Cleanup(func() { require.NoError(b, tracers.Shutdown(context.WithoutCancel(b.Context()))) })
	meters := sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader()))
	return tracing.New(tracing.WithTracerProvider(tracers), tracing.WithMeterProvider(meters))
}

// requestContexts returns the contexts of n requests, the first of which is sampled.
func requestContexts(ctx context.Context, n int) []context.Context {
	var contexts []context.Context
	for i := range n {
		id := trace.SpanContextConfig{TraceID: trace.TraceID{1, byte(i)}, SpanID: trace.SpanID{1, byte(i)}}
		if i == 0 {
			id.TraceFlags = trace.FlagsSampled
		}
		contexts = append(contexts, trace.ContextWithSpanContext(ctx, trace.NewSpanContext(id)))
	}
	return contexts
}

// openConsole asks a broker what the console's first page does, about as often or more, until it is closed.
func openConsole(b *testing.B, admin string) (closeIt func()) {
	const every = 900 * time.Millisecond
	closed := make(chan struct{})
	var looking sync.WaitGroup
	for _, path := range []string{"overview", "alarms", "highlights", "history"} {
		looking.Go(func() {
			for {
				if err := getOK("http://" + admin + "/api/v1/" + path); err != nil {
					b.Error(err)
				}
				select {
				case <-closed:
					return
				case <-time.After(every):
				}
			}
		})
	}
	return func() {
		close(closed)
		looking.Wait()
	}
}

// BenchmarkConsolePages compares a broker's processor time for the requests of each page with 200 and with 2000 topics.
func BenchmarkConsolePages(b *testing.B) {
	withTopics := func(n int) *env {
		e := up(b, 1, nil)
		for i := range n {
			ctx, name := deadline(b, soon), fmt.Sprint("t", i)
			_, err := e.client.Admin().CreateTopic(ctx, name, client.TopicSpec{Partitions: 1})
			require.NoError(b, err)
			w, err := e.client.Worker(ctx, name, "s")
			require.NoError(b, err)
			require.NoError(b, w.Close(ctx))
		}
		return e
	}
	few, many := withTopics(200), withTopics(2000)
	for _, page := range [][]string{
		{"overview", "overview", "highlights", "history", "moves"},
		{"topics", "topics?sort=-bytes"},
		{"subscriptions", "subscriptions?sort=-lag&brief=true"},
		{"topic", "topics/t1", "topics/t1/history", "topics/t1/records", "permissions?topic=t1"},
		{"subscription", "topics/t1/subscription?name=s", "topics/t1/history?subscription=s", "clients?topic=t1&subscription=s"},
	} {
		b.Run(page[0], func(b *testing.B) {
			load := func(e *env) float64 {
				time.Sleep(210 * time.Millisecond) // the console caches responses for 200 ms
				node := e.Brokers()[0]
				before := processorTime(b, node.PID)
				for _, path := range page[1:] {
					require.NoError(b, getOK("http://"+node.Admin+"/api/v1/"+path))
				}
				return milliseconds(processorTime(b, node.PID) - before)
			}
			paired(b, "cpu-ms", 15, func() float64 { return load(few) }, func() float64 { return load(many) })
		})
	}
}

// processorTime reads the clock of another process, whose ID is formed as by clock_getcpuclockid.
func processorTime(b *testing.B, pid int) time.Duration {
	var now unix.Timespec
	require.NoError(b, unix.ClockGettime(int32(^pid<<3|2), &now))
	return time.Duration(now.Nano())
}
