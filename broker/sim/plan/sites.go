package plan

import (
	"fmt"
	"slices"
	"strings"
)

// archiveSettings are the arguments of the cluster in a world with an archive. The first site is active at first, and
// the others have as many brokers, or one more.
const archiveSettings = " sites=1|2|2|2|2|3 larger-standby? encrypted? archive-retention?=20s site-lease?=10s|30s"

// siteActions are what happens to the archive and the sites. The generator never chooses one without weight.
var siteActions = []action{
	{"sites", 4, "store how=fails|hangs|loses-answers|delays|flaky|vanishes" + lasting + " broker?=$broker &"},
	{"sites", 3, "drill brokers=1|1|2|3 ago?=1s|4s|12s interrupted? lifecycle? object?=lost|damaged &"},
	{"sites", 3, "switch-over race? twice?"},
	{"sites", 4, "fail-over old=dead|dead|cut-off|without-store|alive for=300ms|3s|8s|8s|25s ago?=2s|6s race? twice?"},
	{"sites", 1, "rewind ago=2s|6s race?"},
	{"sites", 1, "crash-standby broker=$broker" + lasting + " power? empty? &"},
	{"sites", 2, "crash broker=$broker for=25s &"}, // The archive must keep up meanwhile.
	{"sites", 0, "drill brokers=1 torn?=$log"},     // tests the model: the topic is restored from the previous cut
	{"sites", 0, keepTransacting},
	{"sites", 0, kafkaSeries},
	{"sites", 0, dismiss},
}

const (
	steady          = " key=$key spread? count=20 pause=100ms|300ms|700ms"
	keepTransacting = "keep-transacting" + onAny + " key=$key also?=$log,queue,bucket,table for=3s|10s pause=100ms|300ms &"
	kafkaSeries     = "kafka-transact" + onLog + " key=$key times=10 hold=500ms impatient"
	dismiss         = "dismiss how=" + dismissals + " &"
	dismissals      = "deleted|dropped|revoked|suspended"
)

// traffic are steps that are still running when a site action begins.
var traffic = []string{
	"publish" + onLog + steady + " receipt? named? job?=transact &",
	"put" + onKeys + steady + " if?=unchanged &",
	"kafka-produce" + onAny + steady + " &",
	"mqtt-publish" + onLog + steady + " qos=1|2 &",
	"mqtt-subscribe" + onLog + " qos=1|2",
	strings.Replace(keepTransacting, "also?", "also", 1),
	"kafka-transact" + onAny + " key=$key also=$log,queue,bucket,table count=2 hold=3s classic? &",
	"subscribe" + onAny + " for=30s &",
	"kafka-consume" + onAny + " for=30s assignor?=uniform second?=uniform &",
	"watch" + onKeys + " for=30s resume? &",
	"lock" + onKeys + " hold=2s &",
	dismiss,
}

// startTraffic returns some of the traffic. Most Kafka worlds also get a producer that is nearly always in a transaction,
// because only such a client depends on several answers from before and after a recovery.
func (g *generator) startTraffic(p Plan) (steps Plan) {
	add := func(template string) {
		if s, ok := g.step(template); ok && p.admits(s) == nil {
			steps = append(steps, s)
		}
	}
	if g.chance(75) {
		add(kafkaSeries + pick(g, " classic &", " classic &", " &"))
	}
	for range g.IntN(8) {
		add(pick(g, traffic...))
	}
	return steps
}

// mishaps strike in the middle of a site action.
var mishaps = []string{
	"store how=fails|hangs|loses-answers|delays|flaky for=300ms|3s|8s broker?=$broker &",
	"crash broker=$broker|$broker|all for=300ms|3s power? writes?=1|2|5|20 &",
	"crash-standby broker=$broker for=300ms|3s|8s power? &",
	"cut broker=$broker for=3s what=in|out|both &",
}

// hasArchive chooses three in ten seeds.
func hasArchive(seed uint64) bool { return seed%100 >= 70 }

// addSites gives a finished plan an archive, and inserts a few site actions after the creation of its topics.
func (g *generator) addSites(p Plan) Plan {
	settings, _ := g.step("cluster" + archiveSettings)
	p[0].Args = append(p[0].Args, settings.Args...)
	first := 1 + len(g.topics)
	for range 2 + g.IntN(4) {
		steps := g.startTraffic(p)
		if g.chance(20) {
			steps = append(steps, g.strike("at=beforeCutPublish|afterCutPublish|afterSiteSeal"))
		}
		pause, _ := g.step("wait for=50ms|700ms|1300ms|2500ms|4s")
		s, _ := g.step(pick(g, byWeight(siteActions)...).template)
		s.Background = s.Background || g.chance(60)
		if s.Has("ago") && p[0].Has("access") { // The return to an earlier time must not undo these.
			for how := range strings.SplitSeq(dismissals, "|") {
				steps = append(steps, Step{Verb: "dismiss", Args: []string{"how=" + how}, Background: true})
			}
		}
		if steps = append(steps, pause, s); s.Background && g.chance(50) {
			mishap, _ := g.step(pick(g, mishaps...))
			steps = append(steps, Step{Verb: "wait", Args: []string{fmt.Sprint("for=", g.IntN(1500), "ms")}}, mishap)
		}
		p = slices.Insert(p, first+g.IntN(len(p)-first), steps...)
	}
	// The model knows little about a topic whose creation may be lost.
	return slices.Insert(p, first, Step{Verb: "wait", Args: []string{"for=3s"}})
}
