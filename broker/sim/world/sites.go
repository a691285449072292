package world

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/wait"
)

// hostsPerSite is the distance between the addresses of the sites. A drill's copy begins at copyBase.
const hostsPerSite, copyBase = 30, 150

// defaultLease is the site-lease that brokers with a standby take without a setting, at the latest leaseDelay after the first cut.
const defaultLease, leaseDelay = 30 * time.Second, 15 * time.Second

// site is a group of machines. The world's mutex guards nodes and standby.
type site struct {
	name     string
	base     int // a broker's host number is this plus its ID
	founders []broker.Member
	nodes    []*node // in the order of their IDs, which begin at 1
	standby  bool
	drill    *drill // nil unless it is a copy
}

func newSite(name string, base, brokers int) *site {
	s := &site{name: name, base: base, standby: base > 0}
	for id := 1; id <= brokers; id++ {
		s.founders = append(s.founders, s.member(id))
	}
	return s
}

// startSites starts the active site and the standbys.
func (w *world) startSites() {
	for i := range max(1, w.config.Int("sites")) {
		brokers := w.config.Int("brokers")
		if i > 0 && w.config.Has("larger-standby") {
			brokers++
		}
		w.sites = append(w.sites, newSite(string(rune('a'+i)), i*hostsPerSite, brokers))
	}
	w.site, w.history.Lease = w.sites[0], w.config.Duration("site-lease")
	w.history.MaxRecord = int(w.brokerConfig(w.site, 1).Limits.MaxRecord)
	for _, s := range w.sites {
		w.startSite(s)
	}
}

func (w *world) startSite(s *site) {
	var nodes []*node
	for i := range s.founders {
		nodes = append(nodes, &node{site: s, id: i + 1, addr: brokerAddr(s.base + i + 1), disk: w.image.Clone(), joined: true})
	}
	w.update(func() {
		if s.nodes = nodes; s.drill == nil {
			w.history.Brokers = max(w.history.Brokers, len(nodes))
		}
	})
	for _, n := range nodes {
		w.running.Go(func() { w.supervise(n) })
	}
}

// awaitArchive waits until the identities and topics that all applications take for granted can no longer be lost.
func (w *world) awaitArchive(ctx context.Context) error {
	if !w.config.Has("sites") {
		return nil
	}
	if w.history.Lease == defaultLease {
		time.Sleep(leaseDelay)
	}
	time.Sleep(3 * time.Second)
	w.archivedAt = w.now()
	return errorOf(w.archiveIn(&w.store).Head(ctx))
}

func (w *world) activeSite() *site { return locked(w, func() *site { return w.site }) }

// standbys returns the other sites, beginning after the active one.
func (w *world) standbys() []*site {
	i := slices.Index(w.sites, w.activeSite())
	return slices.Concat(w.sites[i+1:], w.sites[:i])
}

// useArchive configures a broker for its site, and returns its way to the store.
func (w *world) useArchive(cfg *broker.Config, n *node, p *process) func(string) objectstore.Store {
	var keyFile string
	if w.config.Has("encrypted") {
		keyFile = archiveKeyFile
	}
	store, onWrite := &w.store, func(string) {}
	if d := n.site.drill; d != nil {
		cfg.Restore = broker.RestoreConfig{URL: archiveURL, KeyFile: keyFile, At: d.at}
		store, onWrite = d.source, func(name string) { d.touched.Store("written "+name, true) }
	} else if w.config.Has("sites") {
		cfg.Archive = broker.ArchiveConfig{
			URL: archiveURL, KeyFile: keyFile, Site: n.site.name, Standby: n.site.base > 0,
			Retention: w.config.Duration("archive-retention"), NoLease: !w.config.Has("site-lease"),
		}
		if lease := w.config.Duration("site-lease"); lease != defaultLease || len(w.sites) == 1 {
			cfg.Archive.Lease = lease
		}
	}
	return func(string) objectstore.Store { return w.storeOf(store, n, p.ended, onWrite) }
}

// runsAs reports whether a broker runs as a standby, or as a member of a cluster.
func (n *node) runsAs(standby bool) bool {
	p := n.process.Load()
	return p != nil && !wait.IsClosed(p.ended) && p.broker.Load() != nil && p.broker.Load().Standby() == standby
}

// crashStandby kills a standby broker, or replaces its disk. Clients may notice only if its site is promoted meanwhile.
func (c *call) crashStandby() error {
	if len(c.sites) < 2 {
		return errNothingToDo
	}
	nodes := c.nodesOf(c.standbys()[0])
	n, survivors := nodes[c.Int("broker")%len(nodes)], (*storefs.Mem).Clone
	if c.Has("empty") && !locked(c.world, func() bool { return c.promoting }) {
		survivors = func(*storefs.Mem) *storefs.Mem { return c.image.Clone() }
		c.update(func() { n.emptied = true })
	} else if c.Has("power") {
		survivors = losePower(len(c.plan) + n.id)
	}
	e := c.begin(model.Event{Kind: model.StandbyDown})
	c.keepOff(n, c.Duration("for"))
	c.kill(n, n.process.Load(), survivors)
	time.Sleep(c.Duration("for"))
	c.update(func() {
		if e.To = c.now(); c.promotedSince(e.From) {
			e.Kind = model.Down
		}
	})
	return nil
}

// promotedSince reports whether a promotion has been under way since a time. The caller holds the world's mutex.
func (w *world) promotedSince(t time.Duration) bool {
	return slices.ContainsFunc(w.history.Promotions, func(p *model.Promotion) bool { return p.To > t })
}

func (w *world) inDoubtSince(t time.Duration) bool {
	return locked(w, func() bool { return w.history.InDoubt(model.Span{From: t, To: w.now()}) })
}

// The operator begins none of these steps during a promotion, which in turn waits for the changes of members.
var (
	changesMembers = []string{"join", "scale", "decommission", "wipe", "drain", "clone", "relocate"}
	changesRights  = []string{"revoke", "grant", "quota"}
)

// run performs the call's verb, unless it must not begin now.
func (c *call) run() error {
	members := slices.Contains(changesMembers, c.Verb)
	if members {
		c.memberChanges.Add(1)
		defer c.memberChanges.Add(-1)
	}
	if (members || slices.Contains(changesRights, c.Verb)) && locked(c.world, func() bool { return c.promoting }) {
		return errNothingToDo
	}
	if err := c.makeMistakes(); err != nil {
		return err
	}
	return verbs[c.Verb](c)
}

// lifting is the end of a restriction, which the operator repeats if a forced promotion may have lost it.
type lifting struct {
	at     time.Duration
	repeat func() error
}

// lift ends a restriction.
func (w *world) lift(end func() error) error {
	defer w.repeatIfLost(end)
	return end()
}

// repeatIfLost records how to end a restriction that has just ended.
func (w *world) repeatIfLost(end func() error) {
	l := lifting{w.now(), end}
	w.update(func() { w.liftings = append(w.liftings, l) })
}

func (w *world) liftAgain(cut time.Duration) (err error) {
	for _, l := range locked(w, func() []lifting { return slices.Clone(w.liftings) }) {
		if l.at > cut {
			err = errors.Join(err, w.lift(l.repeat))
		}
	}
	return err
}
