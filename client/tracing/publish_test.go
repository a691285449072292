package tracing_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/tracing"
)

func TestSendPassesOnUnsampledContext(t *testing.T) {
	tenant, err := baggage.Parse("tenant=acme")
	require.NoError(t, err)
	withBaggage := baggage.ContextWithBaggage(t.Context(), tenant)
	unsampled := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}})
	for want, ctx := range []context.Context{t.Context(), withBaggage, trace.ContextWithSpanContext(withBaggage, unsampled)} {
		headers, done := tracing.New().OnPublish(ctx, client.PublishEvent{Topic: "calls", Queued: true})
		require.Len(t, headers, want)
		require.Nil(t, done)
	}
}
