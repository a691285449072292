// Package tracing reports what a client does to OpenTelemetry: a trace goes on from who publishes a record to who handles it, in other
// processes and languages, and metrics count and time both.
//
//	c, err := client.Connect(ctx, addrs, client.WithHooks(tracing.New()))
//
// It uses the providers that the program has set with otel.SetTracerProvider and otel.SetMeterProvider. Without them it does next to
// nothing. Programs that do not import this package do not contain OpenTelemetry.
//
// # Spans
//
// Names and attributes follow the semantic conventions for messaging. The trace context travels in the headers traceparent, tracestate
// and baggage of the record, as W3C defines them.
//
//	publish TOPIC    Publish, Request and Reply: in the trace of their context, else in that of the record's headers, as of one that is
//	                 passed on, else the first of a trace. Send, which is for many records, has spans in sampled traces only.
//	process TOPIC    each call of a handler by Run, also for another attempt at the same message: a child of the publish
//	receive TOPIC    a mark, without a duration, for each message that Receive, Fetch, Messages, Jobs and Request return: a child of
//	                 the publish as well
//
// A program that receives messages itself calls Hook.Process for the work that follows. Of a trace that is not sampled only the context
// is passed on. Acknowledgements have no spans, since they do not wait.
//
// # Metrics
//
//	messaging.client.sent.messages         records that were acknowledged, or failed (with error.type)
//	messaging.client.operation.duration    of each batch that was acknowledged, from its sealing
//	messaging.client.consumed.messages     messages that were handed to the application
//	messaging.process.duration             of each call of a handler
package tracing

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

const scope = "github.com/trunkline/trunkline/client/tracing"

// Attributes that the conventions leave to the messaging system.
const (
	offsetKey  = attribute.Key("messaging.trunkline.message.offset")
	attemptKey = attribute.Key("messaging.trunkline.message.delivery_attempt")
)

// Hook is for client.WithHooks. One may serve any number of clients.
type Hook struct {
	tracer  trace.Tracer
	metrics *metrics
	known   sync.Map                           // place to *series: as many as the program has topics and subscriptions
	last    [operations]atomic.Pointer[series] // that was asked for, by operation: most often the next one, too
}

var (
	_ client.HookPublish = (*Hook)(nil)
	_ client.HookBatch   = (*Hook)(nil)
	_ client.HookFailure = (*Hook)(nil)
	_ client.HookReceive = (*Hook)(nil)
	_ client.HookHandle  = (*Hook)(nil)
)

// Option configures a Hook.
type Option func(*config)

type config struct {
	tracers trace.TracerProvider
	meters  metric.MeterProvider
}

// WithTracerProvider replaces the global provider.
func WithTracerProvider(p trace.TracerProvider) Option { return func(c *config) { c.tracers = p } }

// WithMeterProvider replaces the global provider.
func WithMeterProvider(p metric.MeterProvider) Option { return func(c *config) { c.meters = p } }

// New returns a hook. The global providers may be set later.
func New(opts ...Option) *Hook {
	cfg := config{tracers: otel.GetTracerProvider(), meters: otel.GetMeterProvider()}
	for _, o := range opts {
		o(&cfg)
	}
	h := &Hook{tracer: cfg.tracers.Tracer(scope, trace.WithSchemaURL(semconv.SchemaURL))}
	h.metrics = newMetrics(cfg.meters.Meter(scope, metric.WithSchemaURL(semconv.SchemaURL)), h.observe)
	return h
}

// operation is what is done with records.
type operation uint8

const (
	publish operation = iota
	receive
	process
	operations int = iota
)

// conventions are how spans of an operation are named and marked.
var conventions = [operations]struct {
	name string
	kind trace.SpanKind
	typ  attribute.KeyValue
}{
	publish: {"publish", trace.SpanKindProducer, semconv.MessagingOperationTypeSend},
	receive: {"receive", trace.SpanKindClient, semconv.MessagingOperationTypeReceive},
	process: {"process", trace.SpanKindConsumer, semconv.MessagingOperationTypeProcess},
}

// place is where an operation is done.
type place struct {
	operation           operation
	topic, subscription string
}

// series is what all spans and measurements of an operation at one place have in common, in the forms that OpenTelemetry takes.
type series struct {
	place    place
	name     string // of spans
	start    []trace.SpanStartOption
	common   []attribute.KeyValue
	measure  metric.MeasurementOption
	consumed atomic.Int64 // messages that the application got
}

func (h *Hook) series(o operation, topic, subscription string) *series {
	at := place{o, topic, subscription}
	if s := h.last[o].Load(); s != nil && s.place == at {
		return s
	}
	known, ok := h.known.Load(at)
	if !ok {
		known, _ = h.known.LoadOrStore(at, newSeries(at))
	}
	s := known.(*series)
	h.last[o].Store(s)
	return s
}

func newSeries(at place) *series {
	as := conventions[at.operation]
	common := []attribute.KeyValue{
		semconv.MessagingSystemKey.String("trunkline"), semconv.MessagingOperationName(as.name), as.typ,
		semconv.MessagingDestinationName(at.topic),
	}
	if at.subscription != "" {
		common = append(common, semconv.MessagingDestinationSubscriptionName(at.subscription))
	}
	return &series{
		place: at, name: as.name + " " + at.topic, common: common, measure: metric.WithAttributeSet(attribute.NewSet(common...)),
		start: []trace.SpanStartOption{trace.WithSpanKind(as.kind), trace.WithAttributes(common...)},
	}
}

// position returns where a record is in its topic.
func position(p protocol.Partition, o protocol.Offset) []attribute.KeyValue {
	return []attribute.KeyValue{semconv.MessagingDestinationPartitionID(strconv.FormatUint(uint64(p), 10)), offsetKey.Int64(int64(o))}
}

// conversation adds the ID that a request and its reply have in common.
func conversation(span trace.Span, headers []client.Header) {
	for _, h := range headers {
		if h.Key == attr.CorrelationID {
			span.SetAttributes(semconv.MessagingMessageConversationID(string(h.Value)))
		}
	}
}

// end ends a span, as failed if err is not nil.
func end(span trace.Span, err error) {
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
		span.SetAttributes(errorType(err))
	}
	span.End()
}

// plain are errors that have no type of their own, and their names.
var plain = []struct {
	err  error
	name string
}{
	{context.DeadlineExceeded, "timeout"}, {context.Canceled, "canceled"}, {client.ErrClosed, "closed"}, {client.ErrBusy, "busy"},
}

// errorType is the code of the protocol's errors, and the Go type of others.
func errorType(err error) attribute.KeyValue {
	if refused := new(protocol.Error); errors.As(err, &refused) {
		return semconv.ErrorTypeKey.String(refused.Code.String())
	}
	for _, p := range plain {
		if errors.Is(err, p.err) {
			return semconv.ErrorTypeKey.String(p.name)
		}
	}
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner
	}
	return semconv.ErrorType(err)
}
