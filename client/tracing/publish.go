package tracing

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/trunkline/trunkline/client"
)

// OnPublish implements client.HookPublish.
func (h *Hook) OnPublish(ctx context.Context, e client.PublishEvent) ([]client.Header, func(client.Receipt, error)) {
	parent := trace.SpanContextFromContext(ctx)
	if !parent.IsValid() { // the record may have been received from elsewhere
		ctx, parent = extract(ctx, e.Headers)
	}
	switch {
	case e.Queued && !parent.IsValid() && baggage.FromContext(ctx).Len() == 0: // there is no context to pass on
		return e.Headers, nil
	case (e.Queued || parent.IsValid()) && !parent.IsSampled():
		return inject(ctx, e.Headers), nil
	}
	s := h.series(publish, e.Topic, "")
	ctx, span := h.tracer.Start(ctx, s.name, s.start...)
	headers := inject(ctx, e.Headers)
	if !span.IsRecording() {
		return headers, nil
	}
	conversation(span, e.Headers)
	return headers, func(r client.Receipt, err error) {
		if err == nil {
			span.SetAttributes(position(r.Partition, r.Offset)...)
		}
		end(span, err)
	}
}

// OnBatch implements client.HookBatch.
func (h *Hook) OnBatch(e client.BatchEvent) {
	h.metrics.sent(h.series(publish, e.Topic, ""), e.Records, e.Latency)
}

// OnOverload implements client.HookOverload.
func (h *Hook) OnOverload(ctx context.Context, e client.OverloadEvent) {
	h.metrics.heldBack.Record(ctx, e.Delay.Seconds(), h.series(publish, e.Topic, "").measure, metric.WithAttributes(
		attribute.Int("trunkline.class", int(e.Class)), attribute.String("trunkline.overload.cause", e.Cause),
		attribute.Bool("trunkline.overload.refused", e.Refused)))
}

// OnFailure implements client.HookFailure.
func (h *Hook) OnFailure(topic string, err error) {
	h.metrics.failed(h.series(publish, topic, ""), err)
}
