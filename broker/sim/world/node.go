package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/broker/internal/cluster/machine"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/benchkit/verify"
	"github.com/trunkline/trunkline/internal/ops/brokerconsole"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/wait"
)

// node is a machine whose supervisor keeps a broker running. The world's mutex guards its plain fields.
type node struct {
	newRules atomic.Bool // it starts with another default topic for MQTT, which gives each wildcard subscription a new target

	site    *site
	id      int
	addr    netip.Addr
	moves   atomic.Uint32 // see raftPort
	seeds   []string      // of a copy, whose configuration may name only copies
	free    atomic.Uint64 // the free bytes of its disk while it is full, and otherwise 0
	process atomic.Pointer[process]
	// followed is the first cut of the latest timeline in which it has run as a standby.
	followed atomic.Uint64

	disk                      *storefs.Mem
	wiped                     bool // it has lost its disk, and has not caught up yet
	offUntil                  time.Time
	joined, inactive, retired bool
	// emptied says that it has lost its disk as a standby, and has not started since. If its site was promoted meanwhile, it
	// asks for seeds, and the operator sets them.
	emptied, givenSeeds bool
	leaving             bool
}

func (n *node) inService() bool { return n.joined && !n.inactive && !n.retired && !n.site.standby }

// process is one run of a broker or an application.
type process struct {
	sockets  *simnet.Process
	disk     *storefs.Mem
	metrics  *prometheus.Registry
	broker   atomic.Pointer[broker.Broker]         // nil while it starts
	api      atomic.Pointer[brokerconsole.Console] // nil in a world without HTTP
	stop     context.CancelFunc                    // is SIGTERM
	ended    chan struct{}
	endOnce  sync.Once
	onChange atomic.Pointer[func()] // is called before each change of the disk

	resumesAt atomic.Int64 // the end of its latest pause
}

func (n *node) ready() bool {
	p := n.process.Load()
	return p != nil && !wait.IsClosed(p.ended) && p.broker.Load() != nil && p.broker.Load().Ready() == nil
}

// addNode adds a machine. With seeds it takes the name of a retired one, as a pod of a StatefulSet does.
func (w *world) addNode() *node {
	n := &node{disk: w.image.Clone()}
	w.update(func() {
		n.site = w.site
		if i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.retired }); i >= 0 && w.config.Has("seeds") {
			n.id, w.nodes[i] = i+1, n
			return
		}
		w.nodes = append(w.nodes, n)
		n.id, w.history.Brokers = len(w.nodes), max(w.history.Brokers, len(w.nodes))
	})
	n.addr = brokerAddr(n.site.base + n.id)
	w.running.Go(func() { w.supervise(n) })
	return n
}

func (w *world) supervise(n *node) {
	for w.ctx.Err() == nil && !locked(w, func() bool { return n.retired }) {
		if off := locked(w, func() time.Duration { return time.Until(n.offUntil) }); off > 0 {
			wait.For(w.ctx, off)
			continue
		}
		ctx, stop := context.WithCancel(w.ctx)
		p := &process{
			sockets: w.network.Process(n.addr), disk: locked(w, func() *storefs.Mem { return n.disk }),
			metrics: prometheus.NewRegistry(), stop: stop, ended: make(chan struct{}),
		}
		n.process.Store(p)
		w.running.Go(func() {
			err := w.runBroker(ctx, n, p)
			if ctx.Err() == nil && !wait.IsClosed(p.ended) {
				w.exited(n, err)
			}
			w.kill(n, p, (*storefs.Mem).Clone)
		})
		<-p.ended
	}
}

func (w *world) runBroker(ctx context.Context, n *node, p *process) error {
	p.adoptGoroutine()
	cfg := w.brokerConfig(n.site, n.id)
	if !n.site.has(n.addr) { // see runFormer
		cfg.Kafka, cfg.MQTT, cfg.Listeners = broker.KafkaConfig{}, broker.MQTTConfig{}, nil
	}
	if w.config.Has("seeds") || n.seeds != nil || locked(w, func() bool { return n.givenSeeds }) {
		w.useSeeds(&cfg, n)
	}
	if n.newRules.Load() {
		cfg.MQTT.Topic = "unmapped"
	}
	cfg.Logger, cfg.Registerer = w.logger("site "+n.site.name, p.ended), p.metrics
	slow := w.config.Has("slow-disk")
	watched := storefs.Faulty(p.disk, func(op storefs.Op, _ string) error {
		if slow && op == storefs.OpDatasync {
			yieldDuringSync()
		}
		if op == storefs.OpRename { // A timer starts the compaction of a log, and its goroutine has no label.
			p.adoptGoroutine()
		}
		changes := op == storefs.OpWrite || op == storefs.OpSync || op == storefs.OpDatasync || op == storefs.OpSyncDir ||
			op == storefs.OpRename || op == storefs.OpRemove
		if f := p.onChange.Load(); f != nil && changes {
			(*f)()
		}
		return nil
	})
	m := machine.Machine{
		Network: p.sockets, FS: fillable{watched, &n.free}, JournalFileBytes: 256 << 10, ProcessorTime: func() time.Duration { return 0 },
		Store: w.useArchive(&cfg, n, p), SlowDisk: slow, Wall: w.brokerClock(n).now, RaftLogEntries: uint64(w.config.Int("raft-log")),
		HistoryOnDisk: w.config.Has("history-on-disk"), EvictIdleStreams: w.config.Has("evict-streams"),
		BeginAsleep: w.config.Has("begin-asleep"),
	}
	if w.config.Has("small-budgets") {
		m.Memory = smallMemoryBatches * int64(cfg.Limits.MaxBatch)
	}
	machine.Configure(&cfg, m)
	w.noteStart(n)
	w.serveHTTP(&cfg, n, p)
	defer p.closeAPI()
	b, err := broker.Open(ctx, cfg)
	if err != nil {
		return err
	}
	if api := p.api.Load(); api != nil {
		api.Attach(b)
	}
	w.update(func() { n.emptied = n.emptied && wait.IsClosed(p.ended) })
	if p.broker.Store(b); b.Standby() {
		defer w.noteFollowed(n)
	}
	defer context.AfterFunc(w.ctx, p.sockets.Kill)() // The end of the world needs no orderly handover.
	return b.Run(ctx)
}

// yieldDuringSync lets other goroutines run, at times for long enough to commit a write and answer its client. A sync
// cannot sleep, because Dragonboat holds mutexes during some of them.
func yieldDuringSync() {
	for range 1 << rand.N(8) {
		runtime.Gosched()
	}
}

// exited handles a broker that has stopped by itself.
func (w *world) exited(n *node, err error) {
	w.tracef("broker %d of site %s exits: %v", n.id, n.site.name, err)
	if d := n.site.drill; d != nil {
		w.update(func() { d.exit, n.retired = err, true })
		return
	} else if errors.Is(err, broker.ErrRestart) { // Its role has changed.
		w.keepOff(n, time.Millisecond)
		return
	}
	_, full := errors.AsType[*broker.DiskFullError](err)
	joining := locked(w, func() bool { return !n.joined && !w.history.Calm(model.Span{From: w.now() - time.Minute, To: w.now()}) })
	switch {
	case errors.Is(err, broker.ErrDecommissioned):
		w.update(func() { n.retired = true })
	case strings.Contains(fmt.Sprint(err), "set seeds to its running brokers") &&
		locked(w, func() bool { return n.emptied && !n.givenSeeds && !w.config.Has("seeds") }):
		w.excuse(model.FailedStart)
		w.update(func() { n.givenSeeds = true })
		defer w.kill(n, n.process.Load(), func(*storefs.Mem) *storefs.Mem { return w.image.Clone() })
	case full || joining:
		w.excuse(model.FailedStart)
	default:
		w.report("broker-exits", "broker %d at %v: %v", n.id, w.now(), err)
		w.keepOff(n, time.Minute) // The world has failed, and a restart each second would make it slow to end.
	}
	w.end(w.begin(model.Event{Kind: model.Down}), time.Second)
	w.keepOff(n, time.Second)
}

// keepOff delays the next start of a broker.
func (w *world) keepOff(n *node, d time.Duration) {
	w.update(func() {
		if until := time.Now().Add(d); until.After(n.offUntil) {
			n.offUntil = until
		}
	})
}

// kill ends a process at once, and keeps what survives of its disk. The broker itself shuts down unnoticed, without a
// network and on a disk that is no longer the machine's.
func (w *world) kill(n *node, p *process, survivors func(*storefs.Mem) *storefs.Mem) {
	p.endOnce.Do(func() {
		p.sockets.Kill()
		disk := survivors(p.disk)
		w.update(func() { n.disk = disk })
		close(p.ended)
		p.stop()
	})
}

// losePower returns what a power cut leaves of a disk: nothing that was not synced, or a random part of that.
func losePower(seed int) func(*storefs.Mem) *storefs.Mem {
	return func(disk *storefs.Mem) *storefs.Mem {
		if seed%3 == 0 {
			return disk.CrashClone(nil)
		}
		return disk.CrashClone(rand.New(rand.NewPCG(uint64(seed), 0)))
	}
}

// fillable is a disk that reports little free space on demand.
type fillable struct {
	storefs.FS
	free *atomic.Uint64
}

func (f fillable) Space(name string) (storefs.Volume, error) {
	v, err := f.FS.Space(name)
	if free := f.free.Load(); free > 0 {
		v.Free = free
	}
	return v, err
}

// logger returns the logger of a program, which falls silent when the program is killed.
func (w *world) logger(program string, killed <-chan struct{}) *slog.Logger {
	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(logWriter{w, program, killed}, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
}

var leadingEnded = regexp.MustCompile(`^level=INFO msg="leading ended" .*topic=(\S+)`)

type logWriter struct {
	*world
	program string
	killed  <-chan struct{}
}

func (l logWriter) Write(line []byte) (int, error) {
	if wait.IsClosed(l.killed) || l.ctx.Err() != nil {
		return len(line), nil
	}
	text := string(bytes.TrimSpace(line))
	l.tracef("    %s: %s", l.program, text)
	l.noteRestored(text)
	if m := leadingEnded.FindStringSubmatch(text); m != nil {
		l.end(l.begin(model.Event{Kind: model.LeaderLeft, Target: m[1]}), 0)
	}
	// No fault of the simulator damages what was synced, except in the store of a drill.
	explained := l.spoiledCopy.Load() && strings.Contains(text, "the end of the archive is damaged")
	if !explained && !strings.HasPrefix(text, "level=INFO") && (verify.DefaultAlarm.MatchString(text) || strings.Contains(text, "damaged")) {
		l.report("alarming-log", "%s at %v: %s", l.program, l.now(), text)
	}
	return len(line), nil
}
