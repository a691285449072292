package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/listener/native"
	"github.com/trunkline/trunkline/broker/internal/pki"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// auditKept is how many events wait for their topic at most; more are in the log alone.
	auditKept = 10_000
	// auditBatch is the size of a batch from which on it gets no more events.
	auditBatch = 64 << 10
	// auditRepeat is how often the same refusal is worth a line: a program that is refused tries again.
	auditRepeat = time.Minute
	auditPause  = time.Second
)

// audit writes what clients change, and what they are refused, to the log and, if one is configured, to a topic.
type audit struct {
	b       *Broker
	lost    prometheus.Counter
	events  chan *native.Event
	mu      sync.Mutex
	refused map[refusal]time.Time // when it was written last; guarded by mu
}

// refusal is what makes two refusals the same.
type refusal struct{ identity, client, host, action, target, reason string }

func newAudit(b *Broker) *audit {
	a := &audit{b: b, events: make(chan *native.Event, auditKept), refused: map[refusal]time.Time{}, lost: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "trunkline_audit_lost_total", Help: "Events that are in the log and did not reach the topic for them.",
	})}
	b.reg.MustRegister(a.lost)
	return a
}

// note does not block.
func (a *audit) note(e *native.Event) {
	if e.Result != "ok" && a.again(e) {
		return
	}
	level := slog.LevelInfo
	if e.Result != "ok" {
		level = slog.LevelWarn
	}
	line := slog.NewRecord(time.Now(), level, "audit", 0)
	line.Add("identity", e.Identity, "credential", e.Credential, "client", e.Client, "remote", e.Remote, "action", e.Action, "target", e.Target,
		"result", e.Result, "reason", e.Reason)
	_ = a.b.log.Handler().Handle(context.Background(), line) // whatever log.level is; there is nowhere to report that the log failed
	if a.b.cfg.Auth.AuditTopic == "" {
		return
	}
	select {
	case a.events <- e:
	default:
		a.lost.Inc()
	}
}

// AuditHTTP adds a request to a handler of the admin port, such as the console, to the audit. The client through which the
// handler acts has the broker's own address, so only this entry names the user's. err is nil if the request succeeded.
func (b *Broker) AuditHTTP(identity, remote, request string, err error) {
	e := &native.Event{Time: b.detector.Now(), Identity: identity, Remote: remote, Action: "http", Target: fmt.Sprintf("%.512s", request), Result: "ok"}
	if err != nil {
		failure := wire.ErrorFrom(err)
		e.Result, e.Reason = failure.Code.String(), fmt.Sprintf("%.512s", failure.Message)
	}
	b.audit.note(e)
}

// refusedCertificate notes a client that did not get as far as its hello.
func (a *audit) refusedCertificate(from net.Addr, why error) {
	reason := why.Error()
	if cert := pki.Expired(why); cert != nil { // the error has the time of day in it, so no two would be the same refusal
		reason = fmt.Sprintf("certificate %q has expired", pki.NameOf(cert))
	}
	a.note(&native.Event{
		Time: a.b.detector.Now(), Remote: from.String(), Action: "connect", Result: protocol.CodeUnauthorized.String(), Reason: fmt.Sprintf("%.512s", reason),
	})
}

// again reports whether the same refusal was written a moment ago.
func (a *audit) again(e *native.Event) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if len(a.refused) >= auditKept {
		for r, at := range a.refused {
			if now.Sub(at) >= auditRepeat {
				delete(a.refused, r)
			}
		}
		if len(a.refused) >= auditKept {
			clear(a.refused)
		}
	}
	host, _, err := net.SplitHostPort(e.Remote) // each connection has a port of its own
	if err != nil {
		host = e.Remote
	}
	r := refusal{e.Identity, e.Client, host, e.Action, e.Target, e.Reason}
	if at, known := a.refused[r]; known && now.Sub(at) < auditRepeat {
		return true
	}
	a.refused[r] = now
	return false
}

// entry is an event as it is in the topic.
type entry struct {
	Time       time.Time         `json:"time"`
	Broker     protocol.BrokerID `json:"broker"`
	Identity   string            `json:"identity,omitempty"`
	Credential string            `json:"credential,omitempty"`
	Client     string            `json:"client,omitempty"`
	Remote     string            `json:"remote"`
	Action     string            `json:"action"`
	Target     string            `json:"target,omitempty"`
	Result     string            `json:"result"`
	Reason     string            `json:"reason,omitempty"`
}

// run appends events to their topic until the broker ends. One that is not answered is appended again under the same sequence.
func (a *audit) run() {
	if a.b.cfg.Auth.AuditTopic == "" {
		return
	}
	id, epoch := protocol.InternalProducer(fmt.Sprintf("audit/%d", a.b.cfg.Broker)), protocol.ProducerEpoch(time.Now().Unix())
	ctx := a.b.ctx
	for {
		var due []batch.Record
		select {
		case e := <-a.events:
			due = append(due, a.record(e))
		case <-ctx.Done():
			return
		}
		for size := len(due[0].Value); size < auditBatch && len(a.events) > 0; size += len(due[len(due)-1].Value) {
			due = append(due, a.record(<-a.events))
		}
		if err := a.append(ctx, due, id, epoch); err != nil && ctx.Err() == nil {
			a.lost.Add(float64(len(due)))
			a.b.log.Warn("cannot publish audit events; they are only in the log", "topic", a.b.cfg.Auth.AuditTopic, "events", len(due), "error", err)
			wait.For(ctx, auditPause)
		}
	}
}

func (a *audit) record(e *native.Event) batch.Record {
	text, _ := json.Marshal(entry{e.Time, a.b.cfg.Broker, e.Identity, e.Credential, e.Client, e.Remote, e.Action, e.Target, e.Result, e.Reason}) // of text and a time
	return batch.Record{Key: []byte(e.Identity), Value: text, Timestamp: e.Time.UnixMilli()}
}

func (a *audit) append(ctx context.Context, due []batch.Record, id protocol.ProducerID, epoch protocol.ProducerEpoch) error {
	to, err := a.topic(ctx)
	if err != nil {
		return err
	}
	next, err := a.b.courier.Open(ctx, to, id, epoch)
	if err != nil {
		return err
	}
	bld := batch.NewBuilder(batch.S2)
	for _, r := range due {
		if err := bld.Add(r); err != nil {
			return err
		}
	}
	raw, err := bld.Build(nil, id, epoch, next)
	if err != nil {
		return err
	}
	return a.b.courier.Append(ctx, to, raw)
}

// topic returns the partition for events, and creates the topic if there is none.
func (a *audit) topic(ctx context.Context) (protocol.TopicPartition, error) {
	name := a.b.cfg.Auth.AuditTopic
	to, err := a.b.courier.Find(name, 0)
	if !errors.Is(err, protocol.ErrTopicNotFound) {
		return to, err
	}
	replicas := min(3, len(a.b.meta.Image().Brokers()))
	_, err = a.b.meta.CreateTopic(ctx, wire.CreateTopic{Name: name, Partitions: 1, Replicas: uint32(replicas)})
	if err != nil && !errors.Is(err, &protocol.Error{Code: protocol.CodeTopicExists}) {
		return to, err
	}
	return a.b.courier.Find(name, 0)
}
