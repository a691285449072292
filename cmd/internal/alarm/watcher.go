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
	"github.com/trunkline/trunkline/cmd/internal/health"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// turnEvery is how often a broker looks whether it is its turn to watch.
	turnEvery = time.Second
	// lookCalm and lookBusy are the pauses between two looks at the cluster: while nothing changes, and while something may be decided.
	lookCalm, lookBusy = 5 * time.Second, time.Second
	// tryAgain is the pause after something failed, as without a majority.
	tryAgain = 3 * time.Second
	// callLimit bounds one look, and one event.
	callLimit = 15 * time.Second
	// foundersWithin is how long the watch waits for founders that have never been there.
	foundersWithin = 10 * time.Second
	// kept and keptBytes are how much the topic keeps.
	kept, keptBytes, segmentBytes = 90 * 24 * time.Hour, 64 << 20, 16 << 20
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
	// Turn reports whether it is this process that is to watch the cluster. Two at once do no harm.
	Turn func() bool
	// Led reports whether this broker knows a leader of the metadata; nil: outages are not reported.
	Led     func() bool
	Webhook Webhook
	// OnSkipped is called with 1 for each event that the webhook rejects, and then regularly with 0 until it accepts one. Optional.
	OnSkipped  func(subscription string, events int, why string)
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Watcher looks at the cluster, and writes into the topic what becomes of its alarms.
type Watcher struct {
	cfg      Config
	standing *prometheus.GaugeVec
	watching prometheus.Gauge
}

// NewWatcher returns a watcher that does nothing before Run.
func NewWatcher(cfg Config) (*Watcher, error) {
	w := &Watcher{cfg: cfg, standing: prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "trunkline_alarms", Help: "Alarms that stand and are not shelved. Only the broker that watches the cluster has any.",
	}, []string{"severity"}), watching: prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "trunkline_alarms_watching", Help: "1 on the broker that keeps the alarms up to date. While it is 0 on all, no alarm is raised.",
	})}
	w.show(nil)
	if err := errors.Join(cfg.Registerer.Register(w.standing), cfg.Registerer.Register(w.watching)); err != nil {
		return nil, fmt.Errorf("alarms: %w", err)
	}
	return w, nil
}

// show sets the metrics; count is nil while this process does not watch.
func (w *Watcher) show(count map[string]int) {
	if count == nil {
		w.watching.Set(0)
	} else {
		w.watching.Set(1)
	}
	for _, s := range Severities {
		w.standing.WithLabelValues(s).Set(float64(count[s]))
	}
}

// Run watches whenever it is this process's turn, until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	if w.cfg.Led != nil {
		var outages sync.WaitGroup
		outages.Go(func() { w.reportOutages(ctx) })
		defer outages.Wait()
	}
	said := ""
	for wait.For(ctx, turnEvery) {
		if !w.cfg.Turn() {
			continue
		}
		err := w.watch(ctx, func() { said = "" })
		w.show(nil)
		if err == nil || ctx.Err() != nil {
			continue
		}
		if text := err.Error(); text != said {
			said = text
			w.cfg.Log.Warn("alarms are not kept up to date; trying again", "topic", w.cfg.Topic, "error", err)
		}
		wait.For(ctx, tryAgain)
	}
}

// watch watches for as long as it is this process's turn and nothing fails. begun is called when it does.
func (w *Watcher) watch(ctx context.Context, begun func()) (err error) {
	c, err := w.cfg.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(ctx)) }()
	p, v, err := w.open(ctx, c)
	if err != nil {
		return err
	}
	begun()
	defer w.notify(ctx, c, v)()
	w.cfg.Log.Info("this broker watches the cluster for alarms", "topic", w.cfg.Topic)
	j := newJudge()
	for w.cfg.Turn() {
		if err := w.look(ctx, c, p, v, j); err != nil {
			return err
		}
		pause := lookCalm
		if j.busy(now()) {
			pause = lookBusy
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
	ctx, cancel := context.WithTimeout(ctx, foundersWithin+callLimit)
	defer cancel()
	facts, err := founded(ctx, c.Admin())
	if err != nil {
		return nil, nil, err
	}
	_, err = c.Admin().EnsureTopic(ctx, w.cfg.Topic, client.TopicSpec{
		Partitions: 1, Replicas: sturdy(facts), TopicConfig: client.TopicConfig{Retention: kept, RetentionBytes: keptBytes, SegmentBytes: segmentBytes},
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

// founded looks at the cluster, and gives the founders of a new one some time to register. A topic that is created without the last of them
// stops with one broker until it has got another replica.
func founded(ctx context.Context, a health.Admin) (*health.Facts, error) {
	missing := func(f health.Finding) bool { return f.Code == "founder_missing" }
	for end := time.Now().Add(foundersWithin); ; {
		facts, err := health.Read(ctx, a)
		if err != nil || sturdy(facts) == health.Sturdy || !slices.ContainsFunc(facts.Diagnose(), missing) || time.Now().After(end) {
			return facts, err
		}
		if !wait.For(ctx, lookBusy) {
			return nil, ctx.Err()
		}
	}
}

// sturdy is how many replicas the topic is to have.
func sturdy(facts *health.Facts) int {
	brokers := make([]client.Broker, len(facts.Brokers))
	for i := range brokers {
		brokers[i] = facts.Brokers[i].Broker
	}
	return client.DefaultReplicas(brokers)
}

// look looks at the cluster once.
func (w *Watcher) look(ctx context.Context, c *client.Client, p *client.Producer, v *View, j *judge) error {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	facts, err := health.Read(ctx, c.Admin())
	if err != nil {
		return err
	}
	if err := w.tend(ctx, c, facts, j); err != nil {
		return err
	}
	var events []Event
	if err := v.Book(func(b *Book) { events = j.look(now(), b, facts.Diagnose()) }); err != nil {
		return err
	}
	for _, e := range events {
		if err := v.publish(ctx, p, e); err != nil {
			return err
		}
	}
	return v.Book(func(b *Book) { w.show(b.Count()) })
}

// tend gives the topic the replicas that it can have since brokers have joined, and learns for how long it keeps events.
func (w *Watcher) tend(ctx context.Context, c *client.Client, facts *health.Facts, j *judge) error {
	for _, t := range facts.Topics {
		if t.Name != w.cfg.Topic {
			continue
		}
		if j.renew = renewAfter; t.Config.Retention > 0 {
			j.renew = min(renewAfter, t.Config.Retention/4)
		}
		if n := sturdy(facts); t.Replicas < n {
			_, err := c.Admin().AlterTopic(ctx, t.Name, client.TopicChange{Replicas: &n})
			return err
		}
		return nil
	}
	return fmt.Errorf("the topic %s was deleted", w.cfg.Topic)
}
