package kafka

import (
	"reflect"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/metric"
)

type metrics struct {
	requests *prometheus.HistogramVec
	errors   *prometheus.CounterVec
	failures *prometheus.CounterVec

	undecodable prometheus.Counter
}

func newMetrics(s *Server) *metrics {
	set := &metric.Set{Prefix: "trunkline_kafka_"}
	set.GaugeFunc("connections", "Open connections of Kafka clients.", func() float64 { return float64(len(s.all())) })
	m := &metrics{
		requests: set.HistogramVec("request_seconds", "Time from reading a Kafka request to having its response, by request. Fetch and JoinGroup include their waits.",
			prometheus.ExponentialBuckets(0.0005, 4, 9), "request"),
		errors:   set.CounterVec("errors_total", "Error codes in responses to Kafka clients, by request and error.", "request", "error"),
		failures: set.CounterVec("connection_failures_total", "Connections of Kafka clients that the broker refused or closed, by reason.", "reason"),

		undecodable: set.Counter("undecodable_batches_total", "Fetches of Kafka consumers that failed at a native batch whose records cannot be decoded."),
	}
	set.Register(s.cfg.Registerer)
	return m
}

// observe counts a request and the errors in its response, which may be nil.
func (m *metrics) observe(r *reply, resp kmsg.Response) {
	m.requests.WithLabelValues(r.api.name).Observe(time.Since(r.begun).Seconds())
	if resp != nil {
		m.countErrors(r.api.name, reflect.ValueOf(resp).Elem())
	}
}

// countErrors counts the error codes at all levels of a response, so that no handler can forget to.
func (m *metrics) countErrors(request string, v reflect.Value) {
	for _, i := range errorFields(v.Type()) {
		f := v.Field(i)
		if f.Kind() == reflect.Slice {
			for j := range f.Len() {
				m.countErrors(request, f.Index(j))
			}
		} else if code := int16(f.Int()); code != 0 {
			m.errors.WithLabelValues(request, kerr.TypedErrorForCode(code).Message).Inc()
		}
	}
}

var errorFieldsByType sync.Map

// errorFields returns the indexes of a struct's error code and of its lists that contain error codes.
func errorFields(t reflect.Type) []int {
	if known, ok := errorFieldsByType.Load(t); ok {
		return known.([]int)
	}
	var fields []int
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Name == "ErrorCode" || f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct && len(errorFields(f.Type.Elem())) > 0 {
			fields = append(fields, i)
		}
	}
	errorFieldsByType.Store(t, fields)
	return fields
}
