package clients

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/network"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	workPartitions = 6
	workRate       = 120 // messages a second
	workWindow     = 64  // of one partition without an answer
	workKeys       = 40  // different ones in each partition
	workLease      = 3 * time.Second
	workAttempts   = 5
	workMaxDelay   = time.Second // before a retry

	minTeams, maxTeams = 2, 4 // processes with workers
	workersEach        = 6
	workPause          = time.Second // between two events, at least, and as much again at most
	wakeEach           = 300 * time.Millisecond
	workPatience       = 30 * time.Second // in which a message must end while there are any
)

// work has workers share a subscription, and every few seconds one of their processes is killed, stands still for longer than a lease, leaves or joins.
// Meanwhile the leaders of the topic are killed, stand still and are cut off in turns (workOutages). Every other injection asks for order by key.
// With an operation, that runs instead of these faults, and kills leaders itself. In either case, messages are cancelled and rescheduled
// throughout. Of every four injections, the first and the last have a topic with queue retention, so that it meets both kinds of order.
//
// Counts, each behind "work_": kills, stops, leaves, joins, killed_at_work (processes whose workers had messages), leader_kills, leader_stops,
// leader_cuts, messages, handed, retried, ack, nack, reject, park, too_late, dead_letters, receipts, acked, broken,
// cancelled, rescheduled, changes_refused, removed (by queue retention).
type work struct {
	*clients
	fronts   *network.Fronts // which cut brokers off
	random   *rand.Rand
	history  *workHistory
	ordered  bool
	producer *worker.Client
	teams    []*worker.Client // of the storm's goroutine, while it runs
	outages  *workOutages
	limits   model.IdleLimits
	recorder *recorder // only with queue retention

	operation operation     // nil: the storm
	operated  chan error    // gets the result of operation.run
	token     string        // of the workers; "": the operator's
	resent    map[spot]bool // messages whose dead letters were chosen to be resent
}

// newWork returns the fault. What it does follows from the seed, when depends on the machine.
func newWork(s *fault.Stage) fault.Fault {
	w := newNamedWork(s, "work")
	w.fronts = network.FrontsOf(s)
	return w
}

func newNamedWork(s *fault.Stage, name string) *work {
	return &work{clients: newClients(s, name, workPartitions), random: rand.New(rand.NewPCG(s.Seed, 39)), limits: newIdleLimits(s)}
}

func (w *work) deadLetters() string { return w.topic + "-dead" }
func (w *work) receipts() string    { return w.topic + "-receipts" }

// Inject starts a producer, workers and the storm.
func (w *work) Inject(ctx context.Context, cl *localcluster.Cluster, _ []int) error {
	w.queueRetention = w.injected%4 == 0 || w.injected%4 == 3
	acting, err := w.begin(ctx, cl, w.reported)
	if err != nil {
		return err
	}
	w.ordered = w.injected%2 == 1
	w.history = newWorkHistory(w.Tally)
	for _, t := range []string{w.deadLetters(), w.receipts()} {
		if _, err := w.Admin().CreateTopic(ctx, t, client.TopicSpec{Partitions: 2, Replicas: len(cl.Brokers())}); err != nil {
			return err
		}
	}
	w.teams, w.resent = nil, map[spot]bool{}
	publish := &worker.Publish{Rate: workRate, InFlight: workWindow, Wishes: worker.Wishes{Keys: workKeys, Receipts: w.receipts()}}
	if w.operation.run != nil {
		publish.Rate = operationRate
	}
	if w.operation.setUp != nil {
		if err := w.operation.setUp(w, ctx); err != nil {
			return err
		}
	}
	if w.queueRetention {
		if w.recorder, err = w.startRecorder(ctx); err != nil {
			return err
		}
	}
	if w.queueRetention && w.operation.resends { // The recorder gets no resent message, so it keeps the log for a reader instead.
		if _, err := w.recorder.close(ctx); err != nil {
			return err
		}
	}
	topic, err := w.describe(ctx)
	if err != nil {
		return err
	}
	started := w.history.timeline.disturb()
	if err := w.startWorkers(); err != nil {
		return err
	}
	if w.queueRetention { // A partition removes what the recorder has finished, unless it knows the workers' subscription.
		if err := w.drain(ctx); err != nil {
			return err
		}
	}
	if w.producer, err = w.start(worker.Task{Publish: publish}); err != nil {
		return err
	}
	if err := fault.Await(ctx, w.underWay); err != nil {
		return err
	}
	started()
	w.outages = &workOutages{clients: w.clients, fronts: w.fronts, random: rand.New(rand.NewPCG(w.random.Uint64(), 1)), timeline: &w.history.timeline}
	w.Go(func() { w.wakeUp(acting) })
	w.Go(func() { w.changeMessages(acting, topic.ID) })
	w.Go(func() { wait.Every(acting, wakeEach, func() { _, _ = w.observeLeaders(acting) }) })
	if w.operation.run != nil {
		w.operated = make(chan error, 1)
		w.Go(func() { w.operated <- w.operate(acting) })
		return nil
	}
	w.Go(func() { w.storm(acting) })
	w.Go(func() { w.outages.run(acting) })
	return nil
}

// reported takes a report of the producer or of a worker.
func (w *work) reported(r worker.Report) {
	if r.What == worker.Acked {
		w.history.choose(r)
	}
	w.told(r, w.history.take)
}

// observeLeaders describes the topic and records its leaders in the timeline.
func (w *work) observeLeaders(ctx context.Context) (*client.TopicDescription, error) {
	asked := time.Now().UnixMilli()
	d, err := w.describe(ctx)
	if err != nil {
		return nil, err
	}
	var leaders string
	for _, p := range d.Partitions {
		leaders += fmt.Sprintln(p.Leader, p.Epoch)
	}
	w.history.timeline.sawLeaders(leaders, interval{asked, time.Now().UnixMilli()})
	return d, nil
}

// startWorkers starts the usual number of processes with workers.
func (w *work) startWorkers() error {
	for len(w.teams) < maxTeams-1 {
		if err := w.join(); err != nil {
			return err
		}
	}
	return nil
}

// stopWorkers lets all processes with workers leave.
func (w *work) stopWorkers(ctx context.Context) error {
	teams := w.teams
	w.teams = nil
	return fault.Each(teams, func(team *worker.Client) error { return leaveInTime(ctx, team) })
}

// underWay returns an error until some work was done.
func (w *work) underWay() error {
	if w.lately("handed") < maxTeams*workersEach {
		return errors.New("the workers have not been handed messages yet")
	}
	return nil
}

// join starts a process with workers.
func (w *work) join() error {
	c, err := w.start(worker.Task{Token: w.token, Work: &worker.Work{
		Subscription: "work", Workers: workersEach, Batch: []int{1, 4, 8}[w.random.IntN(3)],
		Policy: client.JobPolicy{
			Lease: workLease, Ordered: w.ordered, MaxAttempts: workAttempts, MinDelay: 50 * time.Millisecond, MaxDelay: workMaxDelay,
			DeadLetterTopic: w.deadLetters(),
		},
	}})
	if err == nil {
		w.teams = append(w.teams, c)
	}
	return err
}

// storm harms processes with workers until ctx ends.
func (w *work) storm(ctx context.Context) {
	for testbed.Sleep(ctx, workPause+rand.N(workPause)) == nil {
		at := w.random.IntN(len(w.teams))
		team := w.teams[at]
		var err error
		over := w.history.timeline.disturb()
		switch n := w.random.IntN(6); {
		case n == 0 && len(w.teams) < maxTeams:
			w.Count("joins", 1)
			err = w.join()
		case n == 1 && len(w.teams) > minTeams:
			w.Count("leaves", 1)
			w.teams = slices.Delete(w.teams, at, at+1)
			err = leaveInTime(ctx, team)
		case n <= 3:
			w.Count("stops", 1)
			err = w.standStill(ctx, team)
		default:
			w.Count("kills", 1)
			w.teams = slices.Delete(w.teams, at, at+1)
			err = errors.Join(team.Kill(), w.join())
		}
		over()
		_ = w.Blame(ctx, err) // the storm goes on
	}
}

// standStill stops a process for up to one and a half leases.
func (w *work) standStill(ctx context.Context, team *worker.Client) error {
	if err := team.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	w.history.stands(team.Number(), true)
	_ = testbed.Sleep(ctx, rand.N(workLease*3/2)) // it goes on also when ctx ends
	err := team.Signal(syscall.SIGCONT)
	w.history.stands(team.Number(), false)
	return err
}

// wakeUp wakes each key that was parked, once, until ctx ends.
func (w *work) wakeUp(ctx context.Context) {
	for testbed.Sleep(ctx, wakeEach) == nil {
		w.wake(ctx)
	}
}

func (w *work) wake(ctx context.Context) {
	if keys := w.history.toWake(); len(keys) > 0 {
		waking, cancel := context.WithTimeout(context.WithoutCancel(ctx), fault.RecoverLimit)
		defer cancel()
		if err := w.Client.Wake(waking, w.topic, "work", keys...); err != nil {
			w.Violation("%v", err)
		}
	}
}

// Prove waits until workers were killed, and leaders harmed in each way, or until the operation is over.
func (w *work) Prove(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	if w.operation.run != nil {
		return w.Blame(ctx, <-w.operated)
	}
	w.history.judgeAttempts()
	return fault.Await(ctx, func() error {
		n := w.Counted()
		for _, harm := range []string{"kills", "leader_kills", "leader_stops", "leader_cuts"} {
			if n[harm] < int64(w.injected) && n["broken"] == 0 {
				return fmt.Errorf("work: %d %s in %d injections", n[harm], harm, w.injected)
			}
		}
		return nil
	})
}

// Recover ends the storm, waits until every message has ended, and judges.
func (w *work) Recover(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	w.Still()
	err := w.producer.Leave(ctx)
	done := w.drain(ctx)
	err = errors.Join(err, w.stopWorkers(ctx))
	if done != nil {
		w.history.judgeAttempts()
		w.Violation("%v", done)
	} else {
		err = errors.Join(err, w.judge(ctx))
	}
	if w.operation.tearDown != nil {
		err = errors.Join(err, w.operation.tearDown(w, ctx))
	}
	for _, t := range []string{w.deadLetters(), w.receipts()} {
		err = errors.Join(err, w.Admin().DeleteTopic(ctx, t))
	}
	return errors.Join(err, w.finish(ctx))
}

// drain waits until every message has ended. An error says which one has not, when nothing happens any more.
func (w *work) drain(ctx context.Context) error {
	for least, since := uint64(math.MaxUint64), time.Now(); ; {
		w.wake(ctx)
		left, err := w.left(ctx)
		switch {
		case err == nil:
			return nil
		case left > 0 && left < least:
			least, since = left, time.Now()
		case time.Since(since) > workPatience || ctx.Err() != nil:
			return err
		}
		_ = testbed.Sleep(ctx, wakeEach)
	}
}

// left returns how many messages are behind the first one that has not ended, of all partitions, and an error unless all have ended.
func (w *work) left(ctx context.Context) (n uint64, err error) {
	d, err := w.observeLeaders(ctx)
	if err != nil {
		return 0, err
	}
	states, err := w.Admin().Subscriptions(ctx, w.topic)
	if err != nil {
		return 0, err
	}
	states = slices.DeleteFunc(states, func(s client.SubscriptionState) bool { return s.Subscription != "work" })
	if len(states) != w.partitions || len(d.Partitions) != w.partitions {
		return 0, fmt.Errorf("%d of %d partitions say how far the subscription is", len(states), w.partitions)
	}
	for _, s := range states {
		if next := d.Partitions[s.Partition].Next; s.Cursor < next {
			at := spot{int32(s.Partition), int64(s.Cursor)}
			n += uint64(next - s.Cursor)
			err = fmt.Errorf("%v has not ended, and %d messages are there from it on: %s", at, next-s.Cursor, w.history.describe(at))
		}
	}
	return n, err
}

// judge reads what there is and lets the model compare it with what the clients were told.
func (w *work) judge(ctx context.Context) error {
	log, err := w.published(ctx)
	if err != nil {
		return err
	}
	for _, m := range log { // there was no subscription that got all of it in order
		if !isResent(m) {
			payload.Delivered(w.ledger, 0, "work", m)
		}
	}
	for _, wrong := range wrongResends(log, w.resent) {
		w.Violation("%s", wrong)
	}
	end := &workEnd{
		log: log, policy: model.Policy{Ordered: w.ordered, DeadLetters: true, MaxAttempts: workAttempts},
		accounts: model.Accounts{Lease: workLease, MaxUnseen: workAttempts, Idleness: model.Idleness{IdleLimits: w.limits}},
	}
	if w.operation.run != nil { // no worker has died
		end.accounts.MaxUnseen = int(w.lately("leader_kills"))
	}
	if end.dead, err = readReports(ctx, w.Client, w.deadLetters()); err != nil {
		return err
	}
	if end.receipts, err = readReports(ctx, w.Client, w.receipts()); err != nil {
		return err
	}
	w.Count("messages", int64(len(log)))
	w.Count("dead_letters", int64(len(end.dead)))
	w.Count("receipts", int64(len(end.receipts)))
	w.history.judge(end)
	w.settle(ctx)
	return nil
}
