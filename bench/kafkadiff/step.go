package kafkadiff

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A Step is a verb, followed by flags and arguments of the form name=value. Every argument has a default, and every step
// has a defined result in every state, so that a sequence stays valid when parts of it are removed.
type Step []string

// A Sequence is a list of steps. As text, it has one step per line, and comments that begin with #.
type Sequence []Step

// Parse reads the text of a sequence.
func Parse(text string) (seq Sequence, err error) {
	for line := range strings.Lines(text) {
		step := Step(strings.Fields(line))
		if len(step) == 0 || strings.HasPrefix(step[0], "#") {
			continue
		}
		if verbs[step.verb()] == nil {
			return nil, fmt.Errorf("unknown verb in %q", step)
		}
		seq = append(seq, step)
	}
	return seq, nil
}

func (q Sequence) String() string {
	var b strings.Builder
	for _, step := range q {
		fmt.Fprintln(&b, step)
	}
	return b.String()
}

func (s Step) String() string { return strings.Join(s, " ") }

func (s Step) verb() string { return s[0] }

func (s Step) has(flag string) bool { return slices.Contains(s[1:], flag) }

func (s Step) lookup(name string) (string, bool) {
	for _, word := range s[1:] {
		if value, ok := strings.CutPrefix(word, name+"="); ok {
			return value, true
		}
	}
	return "", false
}

func (s Step) text(name, otherwise string) string {
	if value, ok := s.lookup(name); ok {
		return value
	}
	return otherwise
}

func (s Step) list(name, otherwise string) []string {
	return strings.Split(s.text(name, otherwise), ",")
}

func (s Step) number(name string, otherwise int64) int64 {
	if n, err := strconv.ParseInt(s.text(name, ""), 10, 64); err == nil {
		return n
	}
	return otherwise
}

// version is the version of the step's request.
func (s Step) version(otherwise int16) int16 { return int16(s.number("v", int64(otherwise))) }

// configs yields the arguments that are topic settings, which are those with a dot in the name.
func (s Step) configs(yield func(name, value string) bool) {
	for _, word := range s[1:] {
		if name, value, _ := strings.Cut(word, "="); strings.Contains(name, ".") && !yield(name, value) {
			return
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

func (s Step) place() place { return parsePlace(s.text("at", "a0")) }

// placesByTopic yields the partitions of the argument "at", arranged as requests have them.
func (s Step) placesByTopic(yield func(topic string, partitions []int32) bool) {
	var topics []string
	partitions := map[string][]int32{}
	for _, text := range s.list("at", "a0") {
		p := parsePlace(text)
		if partitions[p.topic] == nil {
			topics = append(topics, p.topic)
		}
		partitions[p.topic] = append(partitions[p.topic], p.partition)
	}
	for _, topic := range topics {
		if !yield(topic, partitions[topic]) {
			return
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

	"init":          (*session).initProducer,
	"add":           (*session).addPartitions,
	"send-offsets":  (*session).sendOffsets,
	"end":           (*session).endTransaction,
	"await-timeout": (*session).awaitTimeout,
	"transactions":  (*session).describeTransactions,
	"producers":     (*session).describeProducers,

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
