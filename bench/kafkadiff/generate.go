package kafkadiff

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// sequenceLength is the least number of steps in a generated sequence.
const sequenceLength = 60

// generator writes steps without knowing their results. It only guesses which producers and members exist.
type generator struct {
	*rand.Rand
	seq       Sequence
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
	{[]string{""}, []func(*generator){(*generator).groupOffsets, (*generator).groupOffsets, (*generator).sendOffsets}},
	{[]string{"", "cleanup.policy=compact"}, []func(*generator){(*generator).configure, (*generator).changeTopic, (*generator).produce}},
	{[]string{
		compacted, compacted + " delete.retention.ms=50", compacted + " min.compaction.lag.ms=86400000", expiring,
		"cleanup.policy=compact,delete segment.ms=20 min.cleanable.dirty.ratio=0", "retention.bytes=1 segment.bytes=1048576",
	}, []func(*generator){(*generator).produce, (*generator).produce, (*generator).produce, (*generator).fetch, (*generator).clean}},
}

// Generate returns the sequence of a seed.
func Generate(seed uint64) Sequence {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), producers: map[string]string{}}
	g.oddity = pick(g, 2, 8, 20)
	var mix theme
	for range 1 + g.IntN(3) {
		t := pick(g, themes...)
		mix.topics, mix.moves = append(mix.topics, t.topics...), append(mix.moves, t.moves...)
	}
	g.add("create topic=a partitions=2", pick(g, mix.topics...))
	g.add("create topic=b", pick(g, mix.topics...))
	for len(g.seq) < sequenceLength {
		if g.chance(3) {
			pick(g, pick(g, themes...).moves...)(g)
		} else {
			pick(g, mix.moves...)(g)
		}
	}
	for _, at := range []string{"at=a0", "at=a1", "at=b0"} {
		g.add("fetch", at)
		g.add("fetch", at, "committed")
	}
	g.add("offsets")
	return g.seq
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) add(words ...string) {
	g.seq = append(g.seq, strings.Fields(strings.Join(words, " ")))
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

// maybe returns one of the choices with a probability, and otherwise nothing.
func (g *generator) maybe(percent int, choices ...string) string {
	if g.chance(percent) {
		return pick(g, choices...)
	}
	return ""
}

func (g *generator) odd(choices ...string) string { return g.maybe(g.oddity, choices...) }

func (g *generator) number(name string, lowest, highest int) string {
	return fmt.Sprintf("%s=%d", name, lowest+g.IntN(highest-lowest+1))
}

// version returns, now and then, one of the versions of a request that both brokers serve.
func (g *generator) version(lowest, highest int) string {
	return g.maybe(30, g.number("v", lowest, highest))
}

func (g *generator) topic() string { return "topic=" + pick(g, "a", "a", "a", "b", "b", "c") }

func (g *generator) partition() string {
	if g.chance(g.oddity / 2) {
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
		if g.chance(g.oddity / 2) {
			key = pick(g, "null", "")
		}
		if g.chance(15) {
			value = pick(g, "null", "null", "")
		}
		records = append(records, key+":"+value+g.maybe(g.oddity/2, "@-1ms", "@1ms", "@-2h", "@-3h", "@-720h", "@30m", "@2h", "@0", "@1", "@-1"))
	}
	return strings.Join([]string{
		"records=" + strings.Join(records, ","),
		g.maybe(25, "codec=gzip", "codec=snappy", "codec=lz4", "codec=zstd"),
		g.maybe(10, "headers=h:1", "headers=h:null,h:,:x"),
		g.odd(g.number("size", 1999, 2001), g.number("size", 1999, 2001), "pad=3000", g.maybe(30, g.number("size", 1048587, 1048589), "pad=1500000")),
		g.maybe(g.oddity/3, "flaw=crc", "flaw=count", "flaw=empty", "flaw=control", "flaw=twice", "flaw=max-timestamp", "flaw=base-offset"),
		g.version(3, 13),
	}, " ")
}

func (g *generator) produce() {
	g.add("produce", g.at(), g.batch(), g.odd("acks=1", "acks=1", "acks=2"))
}

func (g *generator) fetch() {
	g.add("fetch", g.at(), g.maybe(50, "committed"), g.maybe(40, g.number("from", 0, 12)), g.maybe(25, "max=1", "max=200"), g.version(4, 18))
}

func (g *generator) listOffsets() {
	if g.chance(10) {
		g.add("epoch-end", g.at(), g.odd("epoch=1"), g.version(2, 4))
		return
	}
	search := g.number("record", 0, 20) + " " + g.number("time", -1, 1)
	g.add("list-offsets", g.at(), pick(g, "", "time=-2", "time=-3", search, search, search, g.number("time", -6, 1)), g.maybe(40, "committed"), g.version(1, 11))
}

func (g *generator) deleteRecords() {
	g.add("delete-records", g.at(), g.maybe(85, g.number("before", 0, 8), g.number("before", -2, 30)), g.version(0, 2))
}

func (g *generator) idempotent() {
	name := pick(g, "i1", "i1", "i2")
	if _, known := g.producers[name]; !known || g.chance(5) {
		g.producers[name] = ""
		g.add("init by="+name, g.maybe(50, "resume"), g.version(0, 5))
	}
	g.add("produce by="+name, g.at(), g.batch(), g.maybe(30, "retry=1", g.number("retry", 1, 5), g.number("gap", 1, 2), g.odd("retry=6", "gap=-1")))
	if g.chance(5) {
		g.add("producers", g.at())
	}
}

// transactional returns a transactional producer. The first two have the same ID, and fence each other.
func (g *generator) transactional() (by string) {
	name := pick(g, "t1", "t1", "t1", "t1", "t1", "t2", "t3", "t3", "t3")
	if _, known := g.producers[name]; !known || g.chance(8) {
		g.producers[name] = map[string]string{"t1": "x", "t2": "x", "t3": "y"}[name]
		g.add("init by="+name, "id="+g.producers[name], g.maybe(50, "kip890"), g.maybe(30, "resume"), g.odd("timeout=900001", "timeout=0", ""), g.version(0, 5))
	}
	return "by=" + name
}

func (g *generator) transact() {
	switch by, n := g.transactional(), g.IntN(100); {
	case n < 50:
		g.add("produce", by, g.at(), g.batch(), g.odd("retry=1", "retry=2", "gap=1", "unadded"))
	case n < 80:
		g.add("produce", by, g.at(), g.batch())
		fallthrough
	case n < 85:
		g.add("end", by, g.maybe(40, "abort"), g.odd("retry"), g.version(0, 5))
	case n < 89:
		g.add("add", by, g.atSeveral(), g.version(0, 3))
	case n < 93:
		g.sendOffsets()
	case n < 96:
		g.add("transactions", pick(g, "id=x", "id=y"))
	case n < 99:
		g.add("producers", g.at())
	default:
		g.producers["t4"] = "z"
		g.add("init by=t4 id=z timeout=2000", g.maybe(50, "kip890"))
		g.add("produce by=t4", g.at(), g.batch())
		g.add("await-timeout by=t4")
		g.add(pick(g, "produce", "end", "end abort", "init resume", "send-offsets"), "by=t4")
		g.add("init by=t4 id=z")
	}
}

func (g *generator) group() string { return g.maybe(15, "group=h") }

func (g *generator) member() string {
	return "member=" + pick(g, "m1", "m1", "m1", "m2", "m2", "m2", "m3")
}

func (g *generator) commit() string {
	return strings.Join([]string{
		g.group(), g.maybe(40, g.member()), g.atSeveral(), g.number("offset", -1, 30), g.odd("generation=-1", "generation=1"),
		g.maybe(20, "epoch=0", "epoch=7"), g.maybe(20, "metadata=0", "metadata=3", "metadata=4096", "metadata=4097"),
	}, " ")
}

func (g *generator) sendOffsets() {
	by := g.transactional()
	g.add("send-offsets", by, g.commit(), g.odd("unadded"), g.version(0, 5))
	if g.chance(50) {
		g.add("end", by, g.maybe(30, "abort"))
	}
}

func (g *generator) groupOffsets() {
	switch n := g.IntN(100); {
	case n < 40:
		g.add("commit", g.commit(), g.version(2, 10))
	case n < 80:
		g.add("offsets", g.group(), g.maybe(50, g.atSeveral()), g.maybe(50, "stable"), g.version(1, 10))
	case n < 88:
		g.add("delete-offsets", g.group(), g.atSeveral())
	case n < 93:
		g.add("delete-group", g.group(), g.version(0, 2))
	default:
		g.add("groups", g.group(), g.version(0, 6))
	}
}

func (g *generator) membership() {
	who, generation := g.group()+" "+g.member(), g.odd("generation=-1", "generation=1")
	switch n := g.IntN(200); {
	case n < 70:
		// All members prefer the same protocol, because Kafka breaks a tie as it likes.
		g.add("join", who, g.maybe(25, "instance=i1", "instance=i2"), g.maybe(15, "new"), g.maybe(20, "topics=b", "topics=a,b"),
			g.maybe(20, "protocols=sticky,range", "protocols=sticky"), g.odd("type=connect", "session=5999", "session=1800001", ""), g.version(1, 9))
	case n < 105:
		g.add("rebalance", g.group())
	case n < 125:
		g.add("sync", who, generation, g.version(0, 5))
	case n < 155:
		g.add("heartbeat", who, generation, g.version(0, 4))
	case n < 175:
		g.add("leave", who, g.maybe(30, "by-instance"), g.version(0, 5))
	case n < 199:
		g.add("groups", g.group(), g.version(0, 6))
	default:
		g.add("join member=m4 new session=6000", g.maybe(30, "instance=i3"))
		g.add("rebalance")
		g.add("await-session member=m4")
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
		g.add("alter", topic, g.settings(), g.odd("validate"), g.version(0, 1))
	case n < 7:
		g.add("alter", topic, name+"=default")
	case n < 8:
		g.add("alter", topic, "cleanup.policy="+pick(g, "append:", "subtract:")+pick(g, "compact", "delete"))
	default:
		g.add("replace", topic, g.settings(), g.odd("validate"), g.version(0, 2))
	}
	g.add("settings", topic, g.version(1, 4))
}

func (g *generator) changeTopic() {
	topic := g.topic()
	switch n := g.IntN(10); {
	case n < 3:
		g.add("delete", topic, g.maybe(30, "by-id"), g.version(1, 6))
		fallthrough
	case n < 5:
		g.add("create", topic, g.maybe(60, g.settings()), g.maybe(50, "partitions=2", "partitions=-1"),
			g.odd("validate", "replicas=0", "replicas=2", "replicas=-1"), g.version(2, 7))
	case n < 7:
		g.add("grow", topic, g.number("partitions", 0, 3), g.odd("validate"), g.version(0, 3))
	case n < 8:
		g.deleteRecords()
	default:
		g.add("metadata", topic, g.version(0, 13))
	}
}

func (g *generator) clean() {
	switch n := g.IntN(10); {
	case n < 4:
		g.add("await-compaction", g.at())
	case n < 6:
		g.add("await-retention", g.at())
	case n < 7:
		g.listOffsets()
	case n < 8:
		g.deleteRecords()
	default:
		g.add("alter", g.topic(), pick(g, compacted, "cleanup.policy=delete", "cleanup.policy=compact,delete", expiring, "retention.ms=-1",
			"retention.bytes=-1", "delete.retention.ms=50", "min.compaction.lag.ms=0"))
	}
}
