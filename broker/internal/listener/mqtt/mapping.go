package mqtt

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol"
)

// placeholder is the level of a rule's pattern that becomes the key.
const placeholder = "{key}"

// Mapping translates between MQTT topic names, and topics with keys. Each name has exactly one topic and key, and no two
// names have the same.
//
// A key that is empty or begins with "$" never matches a rule, because key patterns treat such a key unlike the same
// levels in the middle of a name.
type Mapping struct {
	rules        []rule
	texts        []string // of the rules
	defaultTopic string   // has the whole name as the key
	eventsTopic  string   // empty if connection events are off
}

// rule maps the names that consist of prefix, key and suffix. If there is a suffix, the key is one level.
type rule struct {
	topic          string
	prefix, suffix []byte   // with the slashes next to the key
	before, after  []string // their levels
}

// NewMapping returns a mapping without rules.
func NewMapping(defaultTopic string) (*Mapping, error) {
	m := &Mapping{}
	if err := m.checkTopic(defaultTopic); err != nil {
		return nil, err
	}
	m.defaultTopic = defaultTopic
	return m, nil
}

// AddRule adds a rule of the form PATTERN=TOPIC, which applies to the names that no earlier rule matches.
func (m *Mapping) AddRule(text string) error {
	at := strings.LastIndexByte(text, '=')
	if at < 0 {
		return fmt.Errorf("%q is not of the form PATTERN=TOPIC, such as meters/{key}/reading=readings", text)
	}
	pattern, topic := text[:at], text[at+1:]
	levels := strings.Split(pattern, "/")
	key := slices.Index(levels, placeholder)
	switch {
	case key < 0 || strings.Count(pattern, placeholder) > 1:
		return fmt.Errorf("the pattern %q must have %s once, as a whole level", pattern, placeholder)
	case strings.Count(pattern, "{") > 1:
		return fmt.Errorf("the pattern %q has a placeholder other than %s, which is the only one", pattern, placeholder)
	case strings.TrimSpace(pattern) != pattern:
		return fmt.Errorf("the pattern %q begins or ends with a space", pattern)
	case !packet.ValidTopic([]byte(pattern)):
		return fmt.Errorf("the pattern %q must be a topic name without the wildcards + and #", pattern)
	case strings.HasPrefix(pattern, sharePrefix):
		return fmt.Errorf("the pattern %q cannot begin with %s, which marks a shared subscription", pattern, sharePrefix)
	}
	if err := m.checkTopic(topic); err != nil {
		return err
	}
	// The placeholder is no fixed level of any rule, so a rule that matches the pattern matches all of its names.
	if earlier, _ := m.locate([]byte(pattern)); earlier != m.defaultTopic {
		return fmt.Errorf("the pattern %q would never apply, because the rule for the topic %s matches its names: put it before that rule",
			pattern, earlier)
	}
	prefix, suffix, _ := bytes.Cut([]byte(pattern), []byte(placeholder))
	m.texts = append(m.texts, text)
	m.rules = append(m.rules, rule{topic: topic, prefix: prefix, suffix: suffix, before: levels[:key], after: levels[key+1:]})
	return nil
}

// eventsRoot is the topic name below which each client ID has its connection events.
const eventsRoot = "$SYS/clients"

// AddEvents maps the names of connection events to a topic. It must precede all rules.
func (m *Mapping) AddEvents(topic string) error {
	err := m.AddRule(eventsRoot + "/" + placeholder + "=" + topic)
	if err == nil {
		m.eventsTopic = topic
	}
	return err
}

// Rules returns the rules in their order. The caller must not change them.
func (m *Mapping) Rules() []string { return m.texts }

// checkTopic returns why the mapping cannot have a further topic.
func (m *Mapping) checkTopic(topic string) error {
	switch {
	case !protocol.ValidName(topic):
		return fmt.Errorf("%q is not a valid topic name (use letters, digits, '.', '_' and '-')", topic)
	case !protocol.ValidName(topic + backend.RetainedSuffix):
		return fmt.Errorf("%q is too long: the bucket of its retained messages adds %s to it", topic, backend.RetainedSuffix)
	case protocol.InternalTopic(topic, true):
		return fmt.Errorf("%s is an internal topic", topic)
	}
	others := []string{m.defaultTopic}
	for _, r := range m.rules {
		others = append(others, r.topic)
	}
	for _, other := range others {
		if topic == other {
			return fmt.Errorf("the topic %s is already in use: each rule needs its own, so that a key leads back to one name", topic)
		}
		if topic == other+backend.RetainedSuffix || other != "" && other == topic+backend.RetainedSuffix {
			return fmt.Errorf("the topics %s and %s cannot both be used: one holds the retained messages of the other", other, topic)
		}
	}
	return nil
}

// locate returns the topic and the key of a name. The key aliases the name.
func (m *Mapping) locate(name []byte) (topic string, key []byte) {
	// Even an odd name below eventsRoot must not lead to a topic that clients can write.
	if rest, ok := bytes.CutPrefix(name, []byte(eventsRoot)); ok && m.eventsTopic != "" && (len(rest) == 0 || rest[0] == '/') {
		return m.eventsTopic, rest[min(1, len(rest)):]
	}
	for i := range m.rules {
		r := &m.rules[i]
		if rest, ok := bytes.CutPrefix(name, r.prefix); ok {
			key, ok := bytes.CutSuffix(rest, r.suffix)
			if ok && len(key) > 0 && key[0] != '$' && (len(r.after) == 0 || bytes.IndexByte(key, '/') < 0) {
				return r.topic, key
			}
		}
	}
	return m.defaultTopic, name
}

// appendName appends the name of a record to an empty buffer. It reports false if no valid name leads to the record.
// Otherwise the right to write one topic through another protocol would allow forging the names of another.
func (m *Mapping) appendName(name []byte, topic string, key []byte) ([]byte, bool) {
	if i := slices.IndexFunc(m.rules, func(r rule) bool { return r.topic == topic }); i >= 0 {
		name = append(append(append(name, m.rules[i].prefix...), key...), m.rules[i].suffix...)
	} else {
		name = append(name, key...)
	}
	located, _ := m.locate(name)
	return name, located == topic && packet.ValidTopic(name)
}

// targets returns where the records are whose names match a valid filter. The first topic that the filter lies within is
// required, so that a client without rights on it is refused instead of receiving nothing.
func (m *Mapping) targets(filter string) (targets []backend.SubscriptionTarget) {
	if !strings.ContainsAny(filter, "+#") {
		topic, key := m.locate([]byte(filter))
		return []backend.SubscriptionTarget{{Topic: topic, Pattern: string(key), Required: true}}
	}
	levels, covered := strings.Split(filter, "/"), false
	for i := range m.rules {
		pattern, covers := m.rules[i].overlap(levels)
		if pattern == "" {
			continue
		}
		targets = append(targets, backend.SubscriptionTarget{Topic: m.rules[i].topic, Pattern: pattern, Required: covers && !covered})
		if covered = covered || covers; covers && !strings.ContainsAny(pattern[:1], "+#/") { // no key can be empty or begin with "$"
			return targets
		}
	}
	return append(targets, backend.SubscriptionTarget{Topic: m.defaultTopic, Pattern: filter})
}

// overlap returns the pattern of the keys whose names match the levels of a filter, or "" if there are none. It also
// reports whether the filter spells out all other levels of the rule.
func (r *rule) overlap(filter []string) (pattern string, covers bool) {
	if bytes.HasPrefix(r.prefix, []byte("$")) && (filter[0] == "+" || filter[0] == "#") {
		return "", false
	}
	rest, ok := skipLevels(filter, r.before)
	if !ok || len(rest) == 0 {
		return "", false
	}
	covers = len(filter) > len(r.before) && slices.Equal(filter[:len(r.before)], r.before)
	switch pattern = rest[0]; {
	case len(r.after) == 0:
		pattern = strings.Join(rest, "/")
	case pattern == "#":
		return "+", false
	default:
		if left, ok := skipLevels(rest[1:], r.after); !ok || len(left) > 0 && left[0] != "#" {
			return "", false
		}
		covers = covers && slices.Equal(rest[1:], r.after)
	}
	if strings.HasPrefix(pattern, "$") {
		return "", false
	}
	return pattern, covers
}

// skipLevels matches literal levels against the beginning of a filter, and returns the rest of it. A "#" stays.
func skipLevels(filter, levels []string) (rest []string, ok bool) {
	for _, level := range levels {
		switch {
		case len(filter) > 0 && filter[0] == "#":
			return filter, true
		case len(filter) == 0 || filter[0] != "+" && filter[0] != level:
			return nil, false
		}
		filter = filter[1:]
	}
	return filter, true
}
