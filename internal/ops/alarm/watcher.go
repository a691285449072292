package alarm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// roleCheckInterval is how often a broker checks whether it should be the watcher.
	roleCheckInterval = time.Second
	// idleInterval is the time between polls while nothing changes, and busyInterval while an alarm may soon change.
	idleInterval, busyInterval = 5 * time.Second, time.Second
	// retryDelay is the pause after something failed, as without a majority.
	retryDelay = 3 * time.Second
	// callTimeout bounds one poll, and the publishing of one event.
	callTimeout = 15 * time.Second
	// foundersTimeout is how long the watch waits for founders that have never been there.
	foundersTimeout = 10 * time.Second
	// These are the retention settings of the topic.
	retention, retentionBytes, segmentBytes = 90 * 24 * time.Hour, 64 << 20, 16 << 20
	// producerName is the one of the watcher: a new one fences the one before.
	producerName = "trunkline-alarms"
)

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// Config of a Watcher.
type Config struct {
	Cluster string // its name
	Topic   string
	// Connect opens a client that may administer the cluster.
	Connect func(context.Context) (*client.Client, error)
	// ShouldWatch reports whether it is this process that is to watch the cluster. Two at once do no harm.
	ShouldWatch func() bool
	// HasLeader reports whether this broker knows a leader of the metadata; nil: outages are not reported.
	HasLeader func() bool
	Webhook   Webhook
	// OnSkipped is called with 1 for each event that the webhook rejects, and then regularly with 0 until it accepts one. Optional.
	OnSkipped  func(subscription string, events int, why string)
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Watcher looks at the cluster, and writes into the topic what becomes of its alarms.
type Watcher struct {
	cfg      Config
	active   *prometheus.GaugeVec
	watching prometheus.Gauge
	last     *health.Snapshot // of the last poll; belongs to Run
}

// NewWatcher returns a watcher that does nothing before Run.
func NewWatcher(cfg Config) (*Watcher, error) {
	w := &Watcher{cfg: cfg, active: prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "trunkline_alarms", Help: "Active alarms that are not shelved. Only the broker that watches the cluster reports any.",
	}, []string{"severity"}), watching: prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "trunkline_alarms_watching", Help: "1 on the broker that keeps the alarms up to date. While it is 0 on all brokers, no alarm is raised.",
	})}
	w.setMetrics(nil)
	if err := errors.Join(cfg.Registerer.Register(w.active), cfg.Registerer.Register(w.watching)); err != nil {
		return nil, fmt.Errorf("alarms: %w", err)
	}
	return w, nil
}

// setMetrics sets the metrics; count is nil while this process does not watch.
func (w *Watcher) setMetrics(count map[string]int) {
	if count == nil {
		w.watching.Set(0)
	} else {
		w.watching.Set(1)
	}
	for _, s := range Severities {
		w.active.WithLabelValues(s).Set(float64(count[s]))
	}
}

// Run watches the cluster whenever Config.ShouldWatch says so, until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	if w.cfg.HasLeader != nil {
		var outages sync.WaitGroup
		outages.Go(func() { w.reportOutages(ctx) })
		defer outages.Wait()
	}
	said := ""
	for wait.For(ctx, roleCheckInterval) {
		if !w.cfg.ShouldWatch() {
			continue
		}
		err := w.watch(ctx, func() { said = "" })
		w.setMetrics(nil)
		w.last = nil
		if err == nil || ctx.Err() != nil {
			continue
		}
		if text := err.Error(); text != said {
			said = text
			w.cfg.Log.Warn("alarms are not kept up to date; retrying", "topic", w.cfg.Topic, "error", err)
		}
		wait.For(ctx, retryDelay)
	}
}

// watch polls the cluster until Config.ShouldWatch returns false or something fails. It calls begun once it has
// started.
func (w *Watcher) watch(ctx context.Context, begun func()) (err error) {
	c, err := w.cfg.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() {
		// Close flushes, so it would wait as long as the topic is unavailable, and hide that from the log and the metric.
		closing, cancel := context.WithTimeout(ctx, retryDelay)
		defer cancel()
		err = errors.Join(err, c.Close(closing))
	}()
	p, v, err := w.open(ctx, c)
	if err != nil {
		return err
	}
	begun()
	defer w.notify(ctx, c, v)()
	w.cfg.Log.Info("this broker watches the cluster for alarms", "topic", w.cfg.Topic)
	j := newEvaluator()
	for w.cfg.ShouldWatch() {
		if err := w.poll(ctx, c, p, v, j); err != nil {
			return err
		}
		pause := idleInterval
		if j.busy(now()) {
			pause = busyInterval
		}
		if !wait.For(ctx, pause) {
			return nil
		}
	}
	return nil
}

// notify sends events to the webhook, if there is one, until the returned function is called.
func (w *Watcher) notify(ctx context.Context, c *client.Client, v *View) (stop func()) {
	if w.cfg.Webhook.URL == "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	s, from := newSender(w.cfg.Webhook, w.cfg.Cluster, w.cfg.Log), v.end()
	s.onSkipped = w.cfg.OnSkipped
	var running sync.WaitGroup
	running.Go(func() { s.run(ctx, c, w.cfg.Topic, from) })
	running.Go(func() { s.remind(ctx) })
	return func() { cancel(); running.Wait() }
}

// open takes the watch over: once the producer is there, nobody else appends what happens to the cluster, and the view has all of it.
func (w *Watcher) open(ctx context.Context, c *client.Client) (*client.Producer, *View, error) {
	ctx, cancel := context.WithTimeout(ctx, foundersTimeout+callTimeout)
	defer cancel()
	facts, err := awaitFounders(ctx, c.Admin())
	if err != nil {
		return nil, nil, err
	}
	_, err = c.Admin().EnsureTopic(ctx, w.cfg.Topic, client.TopicSpec{
		ExplicitPartitioner: true, // the default would wait for a founder that is missing, which is worth an alarm
		Partitions:          1, Replicas: wantedReplicas(facts), TopicConfig: client.TopicConfig{Retention: retention, RetentionBytes: retentionBytes, SegmentBytes: segmentBytes},
	})
	if err != nil {
		return nil, nil, err
	}
	p, err := c.Producer(ctx, w.cfg.Topic, client.WithProducerName(producerName))
	if err != nil {
		return nil, nil, err
	}
	v, err := Open(ctx, c, w.cfg.Topic)
	return p, v, err
}

// awaitFounders looks at the cluster, and gives the founders of a new one some time to register. A topic that is created without the last of them
// stops with one broker until it has got another replica.
func awaitFounders(ctx context.Context, a health.Admin) (*health.Snapshot, error) {
	missing := func(f health.Finding) bool { return f.Code == "founder_missing" }
	for end := time.Now().Add(foundersTimeout); ; {
		facts, err := health.Read(ctx, a)
		if err != nil || wantedReplicas(facts) == health.MinSafeReplicas || !slices.ContainsFunc(facts.Diagnose(), missing) || time.Now().After(end) {
			return facts, err
		}
		if !wait.For(ctx, busyInterval) {
			return nil, ctx.Err()
		}
	}
}

// wantedReplicas is how many replicas the topic is to have.
func wantedReplicas(facts *health.Snapshot) int {
	brokers := make([]client.Broker, len(facts.Brokers))
	for i := range brokers {
		brokers[i] = facts.Brokers[i].Broker
	}
	return client.DefaultReplicas(brokers)
}

// poll reads the cluster's health once and publishes the resulting events.
func (w *Watcher) poll(ctx context.Context, c *client.Client, p *client.Producer, v *View, j *evaluator) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	facts, err := health.ReadAgain(ctx, c.Admin(), w.last)
	if err != nil {
		return err
	}
	w.last = facts
	if err := w.maintainTopic(ctx, c, facts, j); err != nil {
		return err
	}
	facts.ReadTransactions(ctx, c.Admin())
	var events []Event
	if err := v.WithState(func(b *State) { events = j.evaluate(now(), b, facts.Diagnose()) }); err != nil {
		return err
	}
	for _, e := range events {
		if err := v.publish(ctx, p, e); err != nil {
			return err
		}
	}
	return v.WithState(func(b *State) { w.setMetrics(b.Count()) })
}

// maintainTopic gives the topic the replicas that it can have since brokers have joined, and learns for how long it keeps events.
func (w *Watcher) maintainTopic(ctx context.Context, c *client.Client, facts *health.Snapshot, j *evaluator) error {
	for _, t := range facts.Topics {
		if t.Name != w.cfg.Topic {
			continue
		}
		if j.renew = renewAfter; t.Config.Retention > 0 {
			j.renew = min(renewAfter, t.Config.Retention/4)
		}
		if n := wantedReplicas(facts); t.Replicas < n && n == health.MinSafeReplicas { // two would stop with either broker
			_, err := c.Admin().AlterTopic(ctx, t.Name, client.TopicChange{Replicas: &n})
			return err
		}
		return nil
	}
	return fmt.Errorf("the topic %s was deleted", w.cfg.Topic)
}
