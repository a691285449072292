// Package alarm turns what `trunkline cluster health` finds into alarms, as X.733 and RFC 8632 know them: each is raised once, may change,
// and is cleared when its cause is gone. People acknowledge alarms, and shelve them for a time.
//
// The events are JSON records in one partition of a topic, and the topic is the only state: whoever reads it from its start knows which
// alarms are active (View). One Watcher at a time looks at the cluster and appends. The others are fenced, as predecessors of a named producer.
//
// Invariants:
//
//	Inv1  an alarm is its resource and its type, never its text.
//	Inv2  an event that does not change the state it meets is none: readers pass it over (State.Apply).
//	Inv3  each event has the whole alarm in it, and active alarms are written again long before retention removes their last event.
package alarm
