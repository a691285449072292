package kafkadiff

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/differential"
)

// observation is a field in which the answers differ.
type observation struct {
	differential.Mismatch
	step        Step
	kafkaAnswer answer
	state       *session // Kafka's, after the step
}

func (o observation) is(suffixes ...string) bool {
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(o.Field, suffix) })
}

func (o observation) sibling(name string) string {
	return o.Field[:strings.LastIndex(o.Field, ".")+1] + name
}

func (o observation) inBoth() bool {
	return o.Peer != differential.Absent && o.Trunkline != differential.Absent
}

func (o observation) bothRefuse() bool {
	return o.is(".ErrorCode") && o.inBoth() && o.Peer != errorName(0) && o.Trunkline != errorName(0)
}

// faults counts the independent reasons for which a broker may refuse the batch of a step.
func (o observation) faults() (n int) {
	text, at := o.step.String(), placeOf(o.step)
	t, p := o.state.topics[at.topic], o.producer()
	mentions := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(text, w) })
	}
	for _, fault := range []bool{
		t == nil || int(at.partition) >= len(t.partitions),
		mentions("flaw="), mentions("acks=2"), mentions("@"), mentions("gap=", "retry="), mentions("unadded"),
		mentions("codec=zstd") && versionOf(o.step, 13) < 7,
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
	if o.step.Verb() == "produce" {
		return o.state.producers[o.step.Text("by", "")]
	}
	return o.state.producers[o.step.Text("by", "p")]
}

func identifiers(o observation) differential.Verdict {
	epoch := o.is(".LeaderEpoch") && o.step.Verb() != "offsets" && o.Peer == "0" && o.Trunkline != "-1"
	return differential.Tolerated.If(o.inBoth() && (epoch || o.is(".Port", ".ClusterID", ".Rack")))
}

func severalFaults(o observation) differential.Verdict {
	return differential.Tolerated.If(o.bothRefuse() && o.step.Verb() == "produce" && o.faults() > 1)
}

func harmlessRequests(o observation) differential.Verdict {
	switch verb := o.step.Verb(); {
	case verb == "join" && o.Peer == kerr.InconsistentGroupProtocol.Message:
		return differential.Diverged.If(o.othersShareAProtocol())
	case verb != "produce" || !o.is(".ErrorCode") || o.Trunkline != errorName(0):
		return differential.Unlisted
	case o.Peer == kerr.MessageTooLarge.Message:
		t := o.state.topics[placeOf(o.step).topic]
		return differential.Diverged.If(t != nil && slices.Contains([]string{"gzip", "snappy", "lz4", "zstd"}, t.settings["compression.type"]))
	}
	old := o.step.Number("retry", 0) > 5 || o.step.Number("gap", 0) < 0
	unknown := o.producer() != nil && !o.state.partition(placeOf(o.step)).writers[o.producer().id]
	return differential.Diverged.If(o.Peer == kerr.OutOfOrderSequenceNumber.Message && (old || unknown) || o.step.Text("flaw", "") == "base-offset")
}

// othersShareAProtocol reports whether only the joining member's own earlier request conflicts with its new one.
func (o observation) othersShareAProtocol() bool {
	g := o.state.group(o.step)
	self := g.member(o.step)
	return slices.ContainsFunc(o.step.List("protocols", "range"), func(name string) bool {
		return !slices.ContainsFunc(g.sorted(), func(m *member) bool {
			replaced := m == self || self.id == "" && m.instance != nil && self.instance != nil && *m.instance == *self.instance
			return !replaced && slices.Contains(g.last.ids, m.id) &&
				!slices.ContainsFunc(m.request.Protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == name })
		})
	})
}

// repeatedStaticJoin permits a join with the ID of the member that holds the instance.
func repeatedStaticJoin(o observation) differential.Verdict {
	if o.step.Verb() != "subscribe" || !o.step.Has("again") || o.Peer != kerr.UnreleasedInstanceID.Message {
		return differential.Unlisted
	}
	return differential.Diverged.If(o.state.group(o.step).member(o.step).consumer != nil)
}

func fencing(o observation) differential.Verdict {
	switch p := o.producer(); {
	case p == nil || !p.superseded:
		return differential.Unlisted
	case o.step.Verb() == "init": // in Kafka, the request has aborted the transaction of the successor
		return differential.Diverged.If(o.Field == "Transaction.State" && o.Trunkline == "Ongoing")
	case o.Trunkline != kerr.InvalidProducerEpoch.Message && o.Trunkline != kerr.ProducerFenced.Message:
		return differential.Unlisted
	case o.Peer == errorName(0): // Kafka has taken it for a retry by the successor
		return differential.Diverged.If(o.step.Verb() == "end")
	}
	return differential.Tolerated.If(o.Peer == kerr.InvalidTxnState.Message || o.Peer == kerr.ProducerFenced.Message && o.producer().timeout < brief)
}

func deletedTopics(o observation) differential.Verdict {
	return differential.Diverged.If(o.state.orphaned)
}

func storedBatches(o observation) differential.Verdict {
	return differential.Tolerated.If(o.Peer == differential.Absent && o.Trunkline == otherTimestampType && o.state.partition(placeOf(o.step)).cleans)
}

// deletedOpenRecords lets Trunkline's consumers read further. checkReading still refuses records that are not committed.
func deletedOpenRecords(o observation) differential.Verdict {
	p := o.state.partition(placeOf(o.step))
	further := o.is(".Position") || o.Peer == differential.Absent && strings.HasPrefix(o.Field, "Fetch.Records") ||
		strings.HasPrefix(o.Field, "ListOffsets.") && !o.is(".ErrorCode")
	return differential.Tolerated.If((o.is(".LastStableOffset", ".CurrentTxnStartOffset") || further && o.step.Has("committed")) &&
		slices.ContainsFunc(p.records, func(r *record) bool { return r.open() && r.offset < p.deleted }))
}

func rebalances(o observation) differential.Verdict {
	subscribed := kerr.GroupSubscribedToTopic.Message
	if o.step.Verb() != "delete-offsets" || o.Peer != subscribed && o.Trunkline != subscribed {
		return differential.Unlisted
	}
	g := o.state.group(o.step)
	return differential.Diverged.If(g.last.state == preparing || slices.ContainsFunc(g.sorted(), g.sharesInstance))
}

// sharesInstance reports whether a static member has replaced another, or was replaced, which needs no rebalance.
func (g *group) sharesInstance(m *member) bool {
	return m.instance != nil && slices.ContainsFunc(g.sorted(), func(other *member) bool {
		return other != m && other.instance != nil && *other.instance == *m.instance
	})
}

func settingsAsStored(o observation) differential.Verdict {
	respelt := strings.EqualFold(o.Peer, o.Trunkline) || strings.TrimSuffix(o.Peer, `"`)+`.0"` == o.Trunkline
	return differential.Tolerated.If(o.step.Verb() == "create" && o.is(".Value") && respelt)
}

func diagnostics(o observation) differential.Verdict {
	idle := o.kafkaAnswer[o.sibling("CurrentTxnStartOffset")] == "-1"
	marker := idle && (o.Trunkline == differential.Absent || o.is(".ProducerEpoch", ".LastSequence"))
	return differential.Tolerated.If(o.step.Verb() == "producers" && (marker || o.is(".CoordinatorEpoch", ".LastTimestamp") && o.inBoth()) ||
		o.is(".StartTimestamp") && o.kafkaAnswer[o.sibling("State")] != `"Ongoing"`)
}

// internalTopics allows for groups in other partitions. AddOffsetsToTxn adds a partition, and so all of its groups.
func internalTopics(o observation) differential.Verdict {
	if o.step.Verb() == "send-offsets" && o.step.Has("unadded") && len(o.state.groups) > 1 {
		return differential.Diverged.If(o.Trunkline == kerr.TransactionAbortable.Message || o.Trunkline == kerr.InvalidTxnState.Message)
	}
	return differential.Tolerated.If(o.is("[__consumer_offsets].Partitions") && o.inBoth())
}
