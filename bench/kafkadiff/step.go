package kafkadiff

import (
	"iter"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/bench/differential"
)

// Step is one request, or a few that belong together.
type Step = differential.Step

// versionOf returns the version of the step's request.
func versionOf(s Step, otherwise int16) int16 { return int16(s.Number("v", int64(otherwise))) }

// configsOf yields the arguments that are topic settings, which are those with a dot in the name.
func configsOf(s Step) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for _, word := range s[1:] {
			if name, value, _ := strings.Cut(word, "="); strings.Contains(name, ".") && !yield(name, value) {
				return
			}
		}
	}
}

// A place is a partition. In a step, "b2" is partition 2 of the topic b.
type place struct {
	topic     string
	partition int32
}

func parsePlace(text string) place {
	topic := strings.TrimRight(text, "0123456789")
	n, _ := strconv.Atoi(text[len(topic):]) // a missing number means 0
	return place{topic, int32(n)}
}

func (p place) String() string { return p.topic + strconv.Itoa(int(p.partition)) }

func placeOf(s Step) place { return parsePlace(s.Text("at", "a0")) }

// placesByTopic yields the partitions of the argument "at", arranged as requests have them.
func placesByTopic(s Step) iter.Seq2[string, []int32] {
	var topics []string
	partitions := map[string][]int32{}
	for _, text := range s.List("at", "a0") {
		p := parsePlace(text)
		if partitions[p.topic] == nil {
			topics = append(topics, p.topic)
		}
		partitions[p.topic] = append(partitions[p.topic], p.partition)
	}
	return func(yield func(topic string, partitions []int32) bool) {
		for _, topic := range topics {
			if !yield(topic, partitions[topic]) {
				return
			}
		}
	}
}

// verbs holds what each kind of step does. The comment of each function lists its arguments.
var verbs = map[string]func(*session, Step){
	"create":           (*session).createTopic,
	"grow":             (*session).growTopic,
	"delete":           (*session).deleteTopic,
	"metadata":         (*session).metadata,
	"alter":            (*session).alterSettings,
	"replace":          (*session).replaceSettings,
	"settings":         (*session).describeSettings,
	"produce":          (*session).produce,
	"fetch":            (*session).fetch,
	"list-offsets":     (*session).listOffsets,
	"epoch-end":        (*session).epochEnd,
	"delete-records":   (*session).deleteRecords,
	"await-retention":  (*session).awaitRetention,
	"await-compaction": (*session).awaitCompaction,

	"fetch-session":       (*session).fetchSession,
	"describe-partitions": (*session).describePartitions,
	"elect":               (*session).electLeaders,
	"reassign":            (*session).reassign,

	"share-fetch":    (*session).shareFetch,
	"share-ack":      (*session).shareAcknowledge,
	"share-leave":    (*session).shareLeave,
	"share-describe": (*session).shareDescribe,
	"share-move":     (*session).shareMove,

	"create-acl":  (*session).createACL,
	"acls":        (*session).describeACLs,
	"delete-acls": (*session).deleteACLs,
	"password":    (*session).alterPassword,
	"quota":       (*session).alterQuota,

	"init":          (*session).initProducer,
	"add":           (*session).addPartitions,
	"send-offsets":  (*session).sendOffsets,
	"end":           (*session).endTransaction,
	"await-timeout": (*session).awaitTimeout,
	"transactions":  (*session).describeTransactions,
	"producers":     (*session).describeProducers,

	"subscribe":          (*session).subscribe,
	"consumer-heartbeat": (*session).consumerHeartbeat,

	"join":           (*session).join,
	"rebalance":      (*session).rebalance,
	"sync":           (*session).sync,
	"heartbeat":      (*session).heartbeat,
	"leave":          (*session).leave,
	"await-session":  (*session).awaitSession,
	"groups":         (*session).describeGroups,
	"delete-group":   (*session).deleteGroup,
	"commit":         (*session).commitOffsets,
	"offsets":        (*session).fetchOffsets,
	"delete-offsets": (*session).deleteOffsets,
}
