package kafkasettings

import (
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// MaxBytes bounds the stored keys of a topic, and a list of edits. All keys together need less than half of it, unless
// they list throttled replicas.
const MaxBytes = 4 << 10

// ResetAll is the edit that resets every key. The others are name=value, name+=items and name-=items for a list, and a
// name alone, which resets that key.
const ResetAll = "*"

// Edit applies edits, which are separated by spaces, and returns the topic's new configuration. The edits are what is
// replicated, rather than their result, so that concurrent changes of different keys do not undo each other.
func Edit(c wire.TopicConfig, edits string) (wire.TopicConfig, *protocol.Error) {
	v, stored := Of(c), parse(Reconcile(c).KafkaSettings)
	for edit := range strings.FieldsSeq(edits) {
		if edit == ResetAll {
			// A native topic keeps its records for ever, and its owner would not expect a change of another key to end that.
			_, chosen := stored[RetentionMillis]
			maps.DeleteFunc(v, func(name, value string) bool { return name != RetentionMillis || chosen || value != "-1" })
			continue
		}
		name, err := v.apply(edit)
		if err != nil {
			return c, err
		}
		stored[name] = ""
	}
	if IsBucket(c) && !v.Compacts() {
		return c, invalid("the topic is a bucket, so its %s must keep compact", CleanupPolicy)
	}
	if _, err := v.contradiction(c); err != nil {
		return c, err
	}
	c = derive(c, v)
	// A key that no client has set is stored only if the fields no longer imply it.
	kept := maps.Clone(v)
	maps.DeleteFunc(kept, func(name, _ string) bool { _, set := stored[name]; return !set })
	c.KafkaSettings = kept.String()
	implied := Of(c)
	for name, value := range v {
		if implied[name] != value {
			kept[name] = value
		}
	}
	c.KafkaSettings = kept.String()
	return c, checkSize(c.KafkaSettings)
}

// apply makes one edit, and returns the name of its key.
func (v Values) apply(edit string) (string, *protocol.Error) {
	target, value, assigns := strings.Cut(edit, "=")
	name := strings.TrimRight(target, "+-")
	key, err := Find(name)
	switch operator := target[len(name):]; {
	case err != nil:
		return "", err
	case !assigns && operator == "":
		delete(v, name)
		return name, nil
	case operator == "":
	case key.Type != List || len(operator) > 1:
		return "", invalid("Can't append to or subtract from key %s because its type is not LIST", name)
	default:
		current, set := v[name]
		if !set {
			current = key.Default
		}
		value = editList(splitList(current), operator == "+", splitList(value))
	}
	v[name], err = key.Parse(value)
	return name, err
}

func editList(list []string, appends bool, items []string) string {
	for _, item := range items {
		switch i := slices.Index(list, item); {
		case appends && i < 0:
			list = append(list, item)
		case !appends && i >= 0:
			list = slices.Delete(list, i, i+1)
		}
	}
	return strings.Join(list, ",")
}

// contradiction returns a key that is set, but that the other keys or the kind of the topic rule out, and why.
func (v Values) contradiction(c wire.TopicConfig) (string, *protocol.Error) {
	const queue = "the topic has queue retention, so it removes a record only when its subscriptions are done with it: "
	lowest, highest := v.number(MinCompactionLag, 0), v.number(MaxCompactionLag, math.MaxInt64)
	switch {
	case lowest > highest:
		return MaxCompactionLag, invalid("conflict topic config setting %s (%d) > %s (%d)", MinCompactionLag, lowest, MaxCompactionLag, highest)
	case v[remoteStorage] == "true":
		return remoteStorage, invalid("there is no tiered storage, so %s must be false", remoteStorage)
	case c.QueueRetention && v.Compacts():
		return CleanupPolicy, invalid(queue + "it cannot be compacted")
	case c.QueueRetention && v.limit(RetentionMillis, -1, MaxMillis) > 0:
		return RetentionMillis, invalid(queue+"%s must be -1", RetentionMillis)
	case c.QueueRetention && v.limit(RetentionBytes, -1, MaxLimitBytes) > 0:
		return RetentionBytes, invalid(queue+"%s must be -1", RetentionBytes)
	case IsBucket(c) && v.Deletes() && v.limit(RetentionBytes, -1, MaxLimitBytes) > 0:
		return RetentionBytes, invalid("a bucket never deletes the latest value of a key to make room: use %s instead of %s", RetentionMillis, RetentionBytes)
	case IsBucket(c) && highest != math.MaxInt64:
		return MaxCompactionLag, invalid("a bucket has no deadline for removing superseded records from disk, so it cannot have a %s", MaxCompactionLag)
	}
	return "", nil
}

func checkSize(text string) *protocol.Error {
	if len(text) > MaxBytes {
		return invalid("the Kafka settings have %d bytes: at most %d", len(text), MaxBytes)
	}
	return nil
}

// CheckEdits checks what does not depend on the topic.
func CheckEdits(edits string) *protocol.Error {
	if err := checkSize(edits); err != nil {
		return err
	}
	for edit := range strings.FieldsSeq(edits) {
		if edit == ResetAll {
			continue
		}
		if _, err := (Values{}).apply(edit); err != nil {
			return err
		}
	}
	return nil
}

// CheckStored checks the KafkaSettings of a new topic.
func CheckStored(stored string) *protocol.Error {
	if err := checkSize(stored); err != nil {
		return err
	}
	for pair := range strings.FieldsSeq(stored) {
		v := Values{}
		if _, err := v.apply(pair); err != nil {
			return err
		}
		if v.String() != pair {
			return invalid("the Kafka setting %.100q is not name=value, with the value as Kafka would report it", pair)
		}
	}
	return nil
}
