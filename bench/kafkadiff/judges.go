package kafkadiff

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type verdict int

const (
	unlisted verdict = iota
	tolerated
	// diverged is like tolerated, but the brokers are now in different states, so the sequence ends.
	diverged
)

func when(condition bool, v verdict) verdict {
	if condition {
		return v
	}
	return unlisted
}

func permit(o observation) (*Permission, verdict) {
	for i := range Permitted {
		if p := &Permitted[i]; p.judge != nil {
			if v := p.judge(o); v != unlisted {
				return p, v
			}
		}
	}
	return nil, unlisted
}

// observation is a field in which the answers differ.
type observation struct {
	mismatch
	step        Step
	kafkaAnswer answer
	state       *session // Kafka's, after the step
}

func (o observation) is(suffixes ...string) bool {
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(o.field, suffix) })
}

func (o observation) sibling(name string) string {
	return o.field[:strings.LastIndex(o.field, ".")+1] + name
}

func (o observation) inBoth() bool { return o.kafka != absent && o.trunkline != absent }

func (o observation) bothRefuse() bool {
	return o.is(".ErrorCode") && o.inBoth() && o.kafka != errorName(0) && o.trunkline != errorName(0)
}

// faults counts the independent reasons for which a broker may refuse the batch of a step.
func (o observation) faults() (n int) {
	text, at := o.step.String(), o.step.place()
	t, p := o.state.topics[at.topic], o.producer()
	mentions := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(text, w) })
	}
	for _, fault := range []bool{
		t == nil || int(at.partition) >= len(t.partitions),
		mentions("flaw="), mentions("acks=2"), mentions("@"), mentions("gap=", "retry="), mentions("unadded"),
		mentions("codec=zstd") && o.step.version(13) < 7,
		mentions("size=", "pad=") || t != nil && t.settings.limit("max.message.bytes") < 2000,
		mentions("null:") && t != nil && t.settings.compacts(),
		p != nil && p.superseded,
	} {
		if fault {
			n++
		}
	}
	return n
}

// producer returns that of the step, or nil.
func (o observation) producer() *producer {
	if o.step.verb() == "produce" {
		return o.state.producers[o.step.text("by", "")]
	}
	return o.state.producers[o.step.text("by", "p")]
}

func identifiers(o observation) verdict {
	epoch := o.is(".LeaderEpoch") && o.step.verb() != "offsets" && o.kafka == "0" && o.trunkline != "-1"
	return when(o.inBoth() && (epoch || o.is(".Port", ".ClusterID", ".Rack")), tolerated)
}

func severalFaults(o observation) verdict {
	return when(o.bothRefuse() && o.step.verb() == "produce" && o.faults() > 1, tolerated)
}

func harmlessRequests(o observation) verdict {
	switch verb := o.step.verb(); {
	case verb == "join" && o.kafka == kerr.InconsistentGroupProtocol.Message:
		return when(o.othersShareAProtocol(), diverged)
	case verb != "produce" || !o.is(".ErrorCode") || o.trunkline != errorName(0):
		return unlisted
	case o.kafka == kerr.MessageTooLarge.Message:
		t := o.state.topics[o.step.place().topic]
		return when(t != nil && slices.Contains([]string{"gzip", "snappy", "lz4", "zstd"}, t.settings["compression.type"]), diverged)
	}
	old := o.step.number("retry", 0) > 5 || o.step.number("gap", 0) < 0
	unknown := o.producer() != nil && !o.state.partition(o.step.place()).writers[o.producer().id]
	return when(o.kafka == kerr.OutOfOrderSequenceNumber.Message && (old || unknown) || o.step.text("flaw", "") == "base-offset", diverged)
}

// othersShareAProtocol reports whether only the joining member's own earlier request conflicts with its new one.
func (o observation) othersShareAProtocol() bool {
	g := o.state.group(o.step)
	self := g.member(o.step)
	return slices.ContainsFunc(o.step.list("protocols", "range"), func(name string) bool {
		return !slices.ContainsFunc(g.sorted(), func(m *member) bool {
			replaced := m == self || self.id == "" && m.instance != nil && self.instance != nil && *m.instance == *self.instance
			return !replaced && slices.Contains(g.last.ids, m.id) &&
				!slices.ContainsFunc(m.request.Protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == name })
		})
	})
}

func fencing(o observation) verdict {
	switch p := o.producer(); {
	case p == nil || !p.superseded:
		return unlisted
	case o.step.verb() == "init": // in Kafka, the request has aborted the transaction of the successor
		return when(o.field == "Transaction.State" && o.trunkline == "Ongoing", diverged)
	case o.trunkline != kerr.InvalidProducerEpoch.Message && o.trunkline != kerr.ProducerFenced.Message:
		return unlisted
	case o.kafka == errorName(0): // Kafka has taken it for a retry by the successor
		return when(o.step.verb() == "end", diverged)
	}
	return when(o.kafka == kerr.InvalidTxnState.Message || o.kafka == kerr.ProducerFenced.Message && o.producer().timeout < brief, tolerated)
}

func deletedTopics(o observation) verdict { return when(o.state.orphaned, diverged) }

func storedBatches(o observation) verdict {
	return when(o.kafka == absent && o.trunkline == otherTimestampType && o.state.partition(o.step.place()).cleans, tolerated)
}

// deletedOpenRecords lets Trunkline's consumers read further. checkReading still refuses records that are not committed.
func deletedOpenRecords(o observation) verdict {
	p := o.state.partition(o.step.place())
	further := o.is(".Position") || o.kafka == absent && strings.HasPrefix(o.field, "Fetch.Records") ||
		strings.HasPrefix(o.field, "ListOffsets.") && !o.is(".ErrorCode")
	return when((o.is(".LastStableOffset", ".CurrentTxnStartOffset") || further && o.step.has("committed")) &&
		slices.ContainsFunc(p.records, func(r *record) bool { return r.open() && r.offset < p.deleted }), tolerated)
}

func rebalances(o observation) verdict {
	subscribed := kerr.GroupSubscribedToTopic.Message
	if o.step.verb() != "delete-offsets" || o.kafka != subscribed && o.trunkline != subscribed {
		return unlisted
	}
	g := o.state.group(o.step)
	return when(g.last.state == preparing || slices.ContainsFunc(g.sorted(), g.sharesInstance), diverged)
}

// sharesInstance reports whether a static member has replaced another, or was replaced, which needs no rebalance.
func (g *group) sharesInstance(m *member) bool {
	return m.instance != nil && slices.ContainsFunc(g.sorted(), func(other *member) bool {
		return other != m && other.instance != nil && *other.instance == *m.instance
	})
}

func settingsAsStored(o observation) verdict {
	respelt := strings.EqualFold(o.kafka, o.trunkline) || strings.TrimSuffix(o.kafka, `"`)+`.0"` == o.trunkline
	return when(o.step.verb() == "create" && o.is(".Value") && respelt, tolerated)
}

func diagnostics(o observation) verdict {
	idle := o.kafkaAnswer[o.sibling("CurrentTxnStartOffset")] == "-1"
	marker := idle && (o.trunkline == absent || o.is(".ProducerEpoch", ".LastSequence"))
	return when(o.step.verb() == "producers" && (marker || o.is(".CoordinatorEpoch", ".LastTimestamp") && o.inBoth()) ||
		o.is(".StartTimestamp") && o.kafkaAnswer[o.sibling("State")] != `"Ongoing"`, tolerated)
}

// internalTopics allows for groups in other partitions. AddOffsetsToTxn adds a partition, and so all of its groups.
func internalTopics(o observation) verdict {
	if o.step.verb() == "send-offsets" && o.step.has("unadded") && len(o.state.groups) > 1 {
		return when(o.trunkline == kerr.TransactionAbortable.Message || o.trunkline == kerr.InvalidTxnState.Message, diverged)
	}
	return when(o.is("[__consumer_offsets].Partitions") && o.inBoth(), tolerated)
}
