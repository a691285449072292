package model

import (
	"slices"
	"time"
)

// DeadLettersAdded says that the operator has given the topic's shared subscription a dead-letter topic.
const DeadLettersAdded Kind = "dead letters added"

// Mistake is a command that has a mistyped name, repeats an earlier one, or relies on a fact that is no longer true.
// It is not an event, so it excuses nothing: the other rules show whether it has changed or destroyed anything.
type Mistake struct {
	Span
	Verb, Topic string
	Mistyped    string // the wrong name, if it has one
	// Impossible says that the command names something that does not exist, or asks for what cannot be done twice.
	Impossible bool
	Accepted   bool
	Jobs       []int // the messages that a worker with a mistyped subscription has received
}

// Inventory is what the operator finds at the end of a world.
type Inventory struct {
	Names    []string            // of all topics, subscriptions and identities
	Settings map[string]Settings // by topic; only Partitions, Retention, Limit and Queue are set
	// OtherDeadLetters lists the topics whose Work does not have the tenant's dead-letter topic.
	OtherDeadLetters []string
}

// checkMistakes checks that an impossible command is refused, and that a mistyped name creates nothing and repeats no job.
func (c *checker) checkMistakes() {
	for _, m := range c.Mistakes {
		if m.Impossible && m.Accepted {
			c.report("mistake-accepted", "%s on %s at %v has succeeded%s", m.Verb, m.Topic, m.Span, tag(m.Mistyped != "", "mistyped"))
		}
		if m.Impossible && slices.Contains(c.Inventory.Names, m.Mistyped) {
			c.report("mistake-creates", "%s on %s at %v has created %s", m.Verb, m.Topic, m.Span, m.Mistyped)
		}
		if i := slices.IndexFunc(m.Jobs, func(id int) bool { return c.topic(m.Topic).finishedBefore(id, m.From) }); i >= 0 {
			c.report("mistake-repeats-job", "a worker of %s on %s at %v got the finished message %d", m.Mistyped, m.Topic, m.Span, m.Jobs[i])
		}
	}
	for _, t := range c.topics {
		t.checkInventory()
	}
}

func (t *topicChecker) finishedBefore(message int, at time.Duration) bool {
	return slices.ContainsFunc(t.deliveries(inGroup(Work)), func(d received) bool { return d.Message == message && d.ends() && d.To < at })
}

// checkInventory checks that a topic has the settings that the operator chose last, whatever was repeated or stale, and
// that no worker has removed a dead-letter topic which its own policy does not mention.
func (t *topicChecker) checkInventory() {
	got, listed := t.Inventory.Settings[t.Name]
	unsure := slices.ContainsFunc(t.Settings, func(s Settings) bool { return s.To >= Never })
	if !listed || unsure || t.born == Never {
		return
	}
	last := t.Settings[len(t.Settings)-1]
	if want := (Settings{Partitions: last.Partitions, Retention: last.Retention, Limit: last.Limit, Queue: last.Queue}); got != want {
		t.report("settings-changed", "%s has %#v instead of %#v", t.Name, got, want)
	}
	for _, e := range t.events(t.Name, DeadLettersAdded) {
		// Workers that name the setting "drop" restore it when they start.
		lost := e.From > t.born && !t.Drops && slices.Contains(t.Inventory.OtherDeadLetters, t.Name)
		if since := (Span{e.From, Never}); lost && !t.allow(seek, t.during(since, t.Name, Unsubscribed)) && !t.allow(LostTail, t.InDoubt(since)) {
			restarted := slices.ContainsFunc(t.consumers, func(r *Consumer) bool { return r.Group == Work && r.To > e.From })
			t.report("dead-letters-removed", "%s has lost the dead-letter topic of %v%s", t.Name, e.Span, tag(restarted, "worker started"))
		}
	}
}
