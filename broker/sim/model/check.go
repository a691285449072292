package model

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Violation is a broken promise.
type Violation struct {
	Rule   string
	Detail string
}

func (v Violation) String() string { return v.Rule + ": " + v.Detail }

// Pending reports whether the violation concerns work that the cluster might still do if it had more time.
func (v Violation) Pending() bool { return strings.HasPrefix(v.Rule, "pending-") }

// Check returns the promises that a history breaks.
func Check(h *History) []Violation {
	c := newChecker(h.surviving())
	c.checkRepeatedOnce()
	c.checkAll()
	for _, t := range c.topics {
		if t.Compacted && t.born < Never {
			t.checkLinearizable()
		}
	}
	c.checkCalls()
	c.checkHTTP()
	c.checkReassignments()
	c.checkPasswords()
	c.checkServices()
	c.checkImports()
	c.checkMistakes()
	c.checkOwnerships()
	c.checkACLs()
	c.checkIntrusions()
	c.checkSelections()
	if slices.ContainsFunc(c.topics, func(t *topicChecker) bool { return t.storedTwice }) { // A restored state has all topics.
		return c.found
	}
	return append(c.found, checkSites(h)...)
}

// Pending returns the work that the cluster has yet to do. It suits a history that is still growing.
func Pending(h *History) []Violation {
	c := newChecker(h.surviving())
	c.checkAll()
	return slices.DeleteFunc(c.found, func(v Violation) bool { return !v.Pending() })
}

func newChecker(h *History) *checker {
	c := &checker{History: h, got: map[*Consumer][]bool{}}
	for _, t := range h.Topics {
		c.topics = append(c.topics, newTopicChecker(c, t))
	}
	return c
}

func (c *checker) checkAll() {
	for _, t := range c.topics {
		t.checkDeliveries()
		if t.born == Never {
			continue
		}
		t.checkSubscriptions()
		t.checkProcessors()
		if t.Compacted {
			t.checkErasure()
			t.checkKeys()
			t.checkWatches()
			continue
		}
		t.checkScans()
		t.checkAgreement()
		t.checkMirrors()
		t.checkGaps()
		t.checkRetention()
		t.checkAccounts()
		t.checkSchedules()
		t.checkJobs()
		t.checkOrderRefusals()
		t.checkJobCounts()
		t.checkDevices()
	}
	c.checkTransactions()
	c.checkBalances()
	c.checkConnectionEvents()
	c.checkListeners()
	c.checkRights()
	c.checkQuotas()
	c.checkHealth()
	c.checkReplaced()
	c.checkCopies()
}

type checker struct {
	*History
	topics []*topicChecker
	found  []Violation
	got    map[*Consumer][]bool // see has
}

func (c *checker) report(rule, format string, args ...any) {
	c.found = append(c.found, Violation{rule, fmt.Sprintf(format, args...)})
}

// topic returns nil for a topic that was never created.
func (c *checker) topic(name string) *topicChecker {
	if i := slices.IndexFunc(c.topics, func(t *topicChecker) bool { return t.Name == name }); i >= 0 {
		return c.topics[i]
	}
	return nil
}

// topicChecker has the part of the history that concerns one topic.
type topicChecker struct {
	*checker
	*History // without the pauses of applications that do not use the topic
	*Topic
	// deleted is when the topic's last deletion began, and born when all brokers knew its successor. Most rules ignore
	// what happened before born.
	deleted, born time.Duration
	messages      []*Message
	consumers     []*Consumer        // those that began after born
	overtaken     map[*Delivery]bool // accounted attempts that were reported after a later one
	storedTwice   bool               // a repeated message has two places
}

// report ignores a topic that has a message twice, because its rules tell records apart by their payloads.
func (t *topicChecker) report(rule, format string, args ...any) {
	if !t.storedTwice {
		t.checker.report(rule, format, args...)
	}
}

func newTopicChecker(c *checker, topic *Topic) *topicChecker {
	t := &topicChecker{checker: c, Topic: topic, born: topic.Settings[0].To, overtaken: map[*Delivery]bool{}}
	t.History = c.concerning("", topic.Name)
	for _, e := range c.events(t.Name, Recreated) {
		t.deleted, t.born = e.From, min(c.settled(e.To), Never)
	}
	for _, m := range c.Messages {
		if m.Topic == t.Name {
			t.messages = append(t.messages, m)
		}
	}
	for _, r := range c.Consumers {
		if r.Topic == t.Name && r.From > t.born {
			t.consumers = append(t.consumers, r)
		}
	}
	return t
}

// message returns the message that a delivery carries, or nil.
func (c *checker) message(d *Delivery) *Message {
	if d.Message < 1 || d.Message > len(c.Messages) {
		return nil
	}
	return c.Messages[d.Message-1]
}

// accepted returns the messages that the current topic of this name has acknowledged.
func (t *topicChecker) accepted() (found []*Message) {
	for _, m := range t.messages {
		if m.Outcome == Accepted && m.From > t.born {
			found = append(found, m)
		}
	}
	return found
}

// Current returns the messages that the current topic of a name has acknowledged with their places.
func (h *History) Current(topic string) []*Message {
	return slices.DeleteFunc(newChecker(h).topic(topic).accepted(), func(m *Message) bool { return m.Place == nil })
}

// received is a delivery with its consumer.
type received struct {
	*Delivery
	by *Consumer
}

// deliveries returns what some consumers have received, in the order of time. It includes consumers that began before
// born, because they may have used the current topic.
func (t *topicChecker) deliveries(match func(*Consumer) bool) (all []received) {
	for _, r := range t.Consumers {
		if r.Topic == t.Name && match(r) {
			for _, d := range r.Deliveries {
				all = append(all, received{d, r})
			}
		}
	}
	slices.SortFunc(all, func(a, b received) int { return int(a.From - b.From) })
	return all
}

func inGroup(group string) func(*Consumer) bool {
	return func(r *Consumer) bool { return r.Group == group }
}

// finalScan returns the last complete scan through a protocol, or nil.
func (t *topicChecker) finalScan(via Protocol) (last *Consumer) {
	for _, r := range t.consumers {
		if r.Role == Scan && r.Final && r.Complete && r.Via == via {
			last = r
		}
	}
	return last
}

// circumstances names the events that may explain a violation, so that expected.txt can tell defects apart.
func (c *checker) circumstances(s Span, target string, kinds ...Kind) (text string) {
	for _, kind := range kinds {
		text += tag(c.during(s, target, kind), string(kind))
	}
	return text
}

// tag returns a circumstance if it applies.
func tag(applies bool, circumstance string) string {
	if applies {
		return " [" + circumstance + "]"
	}
	return ""
}

func (m *Message) String() string {
	place := ""
	if m.Place != nil {
		place = fmt.Sprintf(", partition %d offset %d", m.Place.Partition, m.Place.Offset)
	}
	return fmt.Sprintf("message %d (%s by %s to %s key %s at %v%s)", m.ID, m.Via, m.App, m.Topic, m.Key, m.Span, place)
}

func (r *Consumer) String() string {
	return strings.Join(strings.Fields(fmt.Sprintf("%s %s %s of %s on %s at %v", r.Via, r.Role, r.Group, r.App, r.Topic, r.Span)), " ")
}

func (s Span) String() string {
	if s.To >= Never {
		return fmt.Sprintf("%.3fs-", s.From.Seconds())
	}
	return fmt.Sprintf("%.3f-%.3fs", s.From.Seconds(), s.To.Seconds())
}
