package kafkadiff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/bench/differential"
)

// sequenceLength is the least number of steps in a generated sequence.
const sequenceLength = 60

// generator writes steps without knowing their results. It only guesses which producers and members exist.
type generator struct {
	differential.Generator
	oddity    int               // the percentage of unusual arguments
	values    int               // makes every value unique
	producers map[string]string // the transactional ID of each, or an empty one
}

// A theme is a kind of application. Each seed picks a few, so that their steps meet often enough.
type theme struct {
	topics []string // settings for its topics
	moves  []func(*generator)
}

const (
	compacted = "cleanup.policy=compact segment.ms=20 min.cleanable.dirty.ratio=0"
	expiring  = "retention.ms=100"
)

var themes = []theme{
	{[]string{"", "retention.ms=-1", "max.message.bytes=2000", "message.timestamp.type=LogAppendTime"}, []func(*generator){
		(*generator).produce, (*generator).produce, (*generator).fetch, (*generator).listOffsets, (*generator).deleteRecords,
	}},
	{[]string{"", "retention.ms=-1"}, []func(*generator){
		(*generator).idempotent, (*generator).idempotent, (*generator).idempotent, (*generator).fetch,
	}},
	{[]string{"", "retention.ms=-1", "cleanup.policy=compact"}, []func(*generator){
		(*generator).transact, (*generator).transact, (*generator).transact, (*generator).transact, (*generator).fetch, (*generator).listOffsets,
	}},
	{[]string{""}, []func(*generator){(*generator).membership, (*generator).membership, (*generator).membership, (*generator).groupOffsets}},
	{[]string{""}, []func(*generator){(*generator).consumerGroups, (*generator).consumerGroups, (*generator).consumerGroups}},
	{[]string{""}, []func(*generator){(*generator).groupOffsets, (*generator).groupOffsets, (*generator).sendOffsets}},
	{[]string{"", "cleanup.policy=compact"}, []func(*generator){(*generator).configure, (*generator).changeTopic, (*generator).produce, (*generator).placement}},
	{[]string{""}, []func(*generator){(*generator).acls, (*generator).users}},
	{[]string{
		compacted, compacted + " delete.retention.ms=50", compacted + " min.compaction.lag.ms=86400000", expiring,
		"cleanup.policy=compact,delete segment.ms=20 min.cleanable.dirty.ratio=0", "retention.bytes=1 segment.bytes=1048576",
	}, []func(*generator){(*generator).produce, (*generator).produce, (*generator).produce, (*generator).fetch, (*generator).clean}},
}

// Generate returns the sequence of a seed.
func Generate(seed uint64) differential.Sequence {
	g := &generator{Generator: differential.NewGenerator(seed), producers: map[string]string{}}
	g.oddity = pick(g, 2, 8, 20)
	var mix theme
	for range 1 + g.IntN(3) {
		t := pick(g, themes...)
		mix.topics, mix.moves = append(mix.topics, t.topics...), append(mix.moves, t.moves...)
	}
	g.Add("create topic=a partitions=2", pick(g, mix.topics...))
	g.Add("create topic=b", pick(g, mix.topics...))
	for len(g.Sequence) < sequenceLength {
		if g.Chance(3) {
			pick(g, pick(g, themes...).moves...)(g)
		} else {
			pick(g, mix.moves...)(g)
		}
	}
	for _, at := range []string{"at=a0", "at=a1", "at=b0"} {
		g.Add("fetch", at)
		g.Add("fetch", at, "committed")
	}
	g.Add("offsets")
	if g.Chance(10) {
		g.share()
	}
	return g.Sequence
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) odd(choices ...string) string { return g.Maybe(g.oddity, choices...) }

// version returns, now and then, one of the versions of a request that both brokers serve.
func (g *generator) version(lowest, highest int) string {
	return g.Maybe(30, g.Number("v", lowest, highest))
}

func (g *generator) topic() string { return "topic=" + pick(g, "a", "a", "a", "b", "b", "c") }

func (g *generator) partition() string {
	if g.Chance(g.oddity / 2) {
		return pick(g, "a2", "b1", "c0")
	}
	return pick(g, "a0", "a0", "a0", "a0", "a1", "b0")
}

func (g *generator) at() string { return "at=" + g.partition() }

func (g *generator) atSeveral() string {
	places := []string{g.partition(), g.partition(), g.partition()}[:1+g.IntN(3)]
	slices.Sort(places)
	return "at=" + strings.Join(slices.Compact(places), ",")
}

// batch returns the arguments of a batch. Its times are far from those of other steps, or within stepGap of its own.
func (g *generator) batch() string {
	var records []string
	for range pick(g, 1, 1, 2, 3, 5) {
		g.values++
		key, value := pick(g, "k1", "k1", "k2", "k3"), fmt.Sprint("v", g.values)
		if g.Chance(g.oddity / 2) {
			key = pick(g, "null", "")
		}
		if g.Chance(15) {
			value = pick(g, "null", "null", "")
		}
		records = append(records, key+":"+value+g.Maybe(g.oddity/2, "@-1ms", "@1ms", "@-2h", "@-3h", "@-720h", "@30m", "@2h", "@0", "@1", "@-1"))
	}
	return strings.Join([]string{
		"records=" + strings.Join(records, ","),
		g.Maybe(25, "codec=gzip", "codec=snappy", "codec=lz4", "codec=zstd"),
		g.Maybe(10, "headers=h:1", "headers=h:null,h:,:x"),
		g.odd(g.Number("size", 1999, 2001), g.Number("size", 1999, 2001), "pad=3000", g.Maybe(30, g.Number("size", 1048587, 1048589), "pad=1500000")),
		g.Maybe(g.oddity/3, "flaw=crc", "flaw=count", "flaw=empty", "flaw=control", "flaw=twice", "flaw=max-timestamp", "flaw=base-offset"),
		g.version(3, 13),
	}, " ")
}

func (g *generator) produce() {
	g.Add("produce", g.at(), g.batch(), g.odd("acks=1", "acks=1", "acks=2"))
}

func (g *generator) fetch() {
	if g.Chance(15) {
		g.fetchSession()
	}
	g.Add("fetch", g.at(), g.Maybe(50, "committed"), g.Maybe(40, g.Number("from", 0, 12)), g.Maybe(25, "max=1", "max=200"), g.version(4, 18))
}

func (g *generator) listOffsets() {
	if g.Chance(10) {
		g.Add("epoch-end", g.at(), g.odd("epoch=1"), g.version(2, 4))
		return
	}
	search := g.Number("record", 0, 20) + " " + g.Number("time", -1, 1)
	g.Add("list-offsets", g.at(), pick(g, "", "time=-2", "time=-3", search, search, search, g.Number("time", -6, 1)), g.Maybe(40, "committed"), g.version(1, 11))
}

func (g *generator) deleteRecords() {
	g.Add("delete-records", g.at(), g.Maybe(85, g.Number("before", 0, 8), g.Number("before", -2, 30)), g.version(0, 2))
}

func (g *generator) idempotent() {
	name := pick(g, "i1", "i1", "i2")
	if _, known := g.producers[name]; !known || g.Chance(5) {
		g.producers[name] = ""
		g.Add("init by="+name, g.Maybe(50, "resume"), g.version(0, 5))
	}
	g.Add("produce by="+name, g.at(), g.batch(), g.Maybe(30, "retry=1", g.Number("retry", 1, 5), g.Number("gap", 1, 2), g.odd("retry=6", "gap=-1")))
	if g.Chance(5) {
		g.Add("producers", g.at())
	}
}

// transactional returns a transactional producer. The first two have the same ID, and fence each other.
func (g *generator) transactional() (by string) {
	name := pick(g, "t1", "t1", "t1", "t1", "t1", "t2", "t3", "t3", "t3")
	if _, known := g.producers[name]; !known || g.Chance(8) {
		g.producers[name] = map[string]string{"t1": "x", "t2": "x", "t3": "y"}[name]
		g.Add("init by="+name, "id="+g.producers[name], g.Maybe(50, "kip890"), g.Maybe(30, "resume"), g.odd("timeout=900001", "timeout=0", ""), g.version(0, 5))
	}
	return "by=" + name
}

func (g *generator) transact() {
	switch by, n := g.transactional(), g.IntN(100); {
	case n < 50:
		g.Add("produce", by, g.at(), g.batch(), g.odd("retry=1", "retry=2", "gap=1", "unadded"))
	case n < 80:
		g.Add("produce", by, g.at(), g.batch())
		fallthrough
	case n < 85:
		g.Add("end", by, g.Maybe(40, "abort"), g.odd("retry"), g.version(0, 5))
	case n < 89:
		g.Add("add", by, g.atSeveral(), g.version(0, 3))
	case n < 93:
		g.sendOffsets()
	case n < 96:
		g.Add("transactions", pick(g, "id=x", "id=y"))
	case n < 99:
		g.Add("producers", g.at())
	default:
		g.producers["t4"] = "z"
		g.Add("init by=t4 id=z timeout=2000", g.Maybe(50, "kip890"))
		g.Add("produce by=t4", g.at(), g.batch())
		g.Add("await-timeout by=t4")
		g.Add(pick(g, "produce", "end", "end abort", "init resume", "send-offsets"), "by=t4")
		g.Add("init by=t4 id=z")
	}
}

func (g *generator) group() string { return g.Maybe(15, "group=h") }

func (g *generator) member() string {
	return "member=" + pick(g, "m1", "m1", "m1", "m2", "m2", "m2", "m3")
}

func (g *generator) commit() string {
	return strings.Join([]string{
		g.group(), g.Maybe(40, g.member()), g.atSeveral(), g.Number("offset", -1, 30), g.odd("generation=-1", "generation=1"),
		g.Maybe(20, "epoch=0", "epoch=7"), g.Maybe(20, "metadata=0", "metadata=3", "metadata=4096", "metadata=4097"),
	}, " ")
}

func (g *generator) sendOffsets() {
	by := g.transactional()
	g.Add("send-offsets", by, g.commit(), g.odd("unadded"), g.version(0, 5))
	if g.Chance(50) {
		g.Add("end", by, g.Maybe(30, "abort"))
	}
}

func (g *generator) groupOffsets() {
	switch n := g.IntN(100); {
	case n < 40:
		g.Add("commit", g.commit(), g.version(2, 10))
	case n < 80:
		g.Add("offsets", g.group(), g.Maybe(50, g.atSeveral()), g.Maybe(50, "stable"), g.version(1, 10))
	case n < 88:
		g.Add("delete-offsets", g.group(), g.atSeveral())
	case n < 93:
		g.Add("delete-group", g.group(), g.version(0, 2))
	default:
		g.Add("groups", g.group(), g.version(0, 6))
	}
}

func (g *generator) membership() {
	who, generation := g.group()+" "+g.member(), g.odd("generation=-1", "generation=1")
	switch n := g.IntN(200); {
	case n < 70:
		// All members prefer the same protocol, because Kafka breaks a tie as it likes.
		g.Add("join", who, g.Maybe(25, "instance=i1", "instance=i2"), g.Maybe(15, "new"), g.Maybe(20, "topics=b", "topics=a,b"),
			g.Maybe(20, "protocols=sticky,range", "protocols=sticky"), g.odd("type=connect", "session=5999", "session=1800001", ""), g.version(1, 9))
	case n < 105:
		g.Add("rebalance", g.group())
	case n < 125:
		g.Add("sync", who, generation, g.version(0, 5))
	case n < 155:
		g.Add("heartbeat", who, generation, g.version(0, 4))
	case n < 175:
		g.Add("leave", who, g.Maybe(30, "by-instance"), g.version(0, 5))
	case n < 199:
		g.Add("groups", g.group(), g.version(0, 6))
	default:
		g.Add("join member=m4 new session=6000", g.Maybe(30, "instance=i3"))
		g.Add("rebalance")
		g.Add("await-session member=m4")
	}
}

// settingValues holds valid and invalid values. Each duration is either brief or at least a day. Kafka cannot
// end a transaction in a topic whose max.message.bytes is below the size of a marker.
var settingValues = []string{
	"cleanup.policy=compact", "cleanup.policy=delete", "cleanup.policy=compact,delete", "cleanup.policy=delete,compact", "cleanup.policy=shred",
	"retention.ms=-1", "retention.ms=0", "retention.ms=100", "retention.ms=86400000", "retention.ms=-2", "retention.ms=soon",
	"retention.bytes=-1", "retention.bytes=1", "retention.bytes=1000000000",
	"segment.ms=20", "segment.ms=86400000", "segment.ms=0", "segment.bytes=1048576", "segment.bytes=2000000000", "segment.bytes=1000",
	"delete.retention.ms=0", "delete.retention.ms=50", "delete.retention.ms=172800000", "delete.retention.ms=-1",
	"min.compaction.lag.ms=0", "min.compaction.lag.ms=50", "min.compaction.lag.ms=86400000",
	"max.compaction.lag.ms=100", "max.compaction.lag.ms=172800000", "max.compaction.lag.ms=0",
	"min.cleanable.dirty.ratio=0", "min.cleanable.dirty.ratio=0.01", "min.cleanable.dirty.ratio=1.5",
	"max.message.bytes=2000", "max.message.bytes=100", "max.message.bytes=2097152", "max.message.bytes=52428800", "max.message.bytes=-1",
	"message.timestamp.type=LogAppendTime", "message.timestamp.type=CreateTime", "message.timestamp.type=createtime",
	"message.timestamp.before.max.ms=86400000", "message.timestamp.after.max.ms=86400000", "message.timestamp.after.max.ms=600000",
	"compression.type=producer", "compression.type=uncompressed", "compression.type=gzip", "compression.type=zstd", "compression.type=rar",
	"compression.gzip.level=5", "compression.zstd.level=99", "min.insync.replicas=1", "min.insync.replicas=0",
	"unclean.leader.election.enable=true", "unclean.leader.election.enable=FALSE", "unclean.leader.election.enable=no",
	"flush.messages=1", "flush.ms=1000", "index.interval.bytes=100", "segment.index.bytes=1048576", "segment.jitter.ms=0",
	"file.delete.delay.ms=1000", "remote.storage.enable=false", "local.retention.ms=-2", "no.such.setting=1",
}

// settings returns up to three settings with different names.
func (g *generator) settings() string {
	var chosen []string
	for range 1 + g.IntN(3) {
		s := pick(g, settingValues...)
		name, _, _ := strings.Cut(s, "=")
		if !slices.ContainsFunc(chosen, func(c string) bool { return strings.HasPrefix(c, name+"=") }) {
			chosen = append(chosen, s)
		}
	}
	return strings.Join(chosen, " ")
}

func (g *generator) configure() {
	topic := g.topic()
	name, _, _ := strings.Cut(pick(g, settingValues...), "=")
	switch n := g.IntN(10); {
	case n < 6:
		g.Add("alter", topic, g.settings(), g.odd("validate"), g.version(0, 1))
	case n < 7:
		g.Add("alter", topic, name+"=default")
	case n < 8:
		g.Add("alter", topic, "cleanup.policy="+pick(g, "append:", "subtract:")+pick(g, "compact", "delete"))
	default:
		g.Add("replace", topic, g.settings(), g.odd("validate"), g.version(0, 2))
	}
	g.Add("settings", topic, g.version(1, 4))
}

func (g *generator) changeTopic() {
	topic := g.topic()
	switch n := g.IntN(10); {
	case n < 3:
		g.Add("delete", topic, g.Maybe(30, "by-id"), g.version(1, 6))
		fallthrough
	case n < 5:
		g.Add("create", topic, g.Maybe(60, g.settings()), g.Maybe(50, "partitions=2", "partitions=-1"),
			g.odd("validate", "replicas=0", "replicas=2", "replicas=-1"), g.version(2, 7))
	case n < 7:
		g.Add("grow", topic, g.Number("partitions", 0, 3), g.odd("validate"), g.version(0, 3))
	case n < 8:
		g.deleteRecords()
	default:
		g.Add("metadata", topic, g.version(0, 13))
	}
}

func (g *generator) clean() {
	switch n := g.IntN(10); {
	case n < 4:
		g.Add("await-compaction", g.at())
	case n < 6:
		g.Add("await-retention", g.at())
	case n < 7:
		g.listOffsets()
	case n < 8:
		g.deleteRecords()
	default:
		g.Add("alter", g.topic(), pick(g, compacted, "cleanup.policy=delete", "cleanup.policy=compact,delete", expiring, "retention.ms=-1",
			"retention.bytes=-1", "delete.retention.ms=50", "min.compaction.lag.ms=0"))
	}
}
