package health

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// missedAfter is how long a broker that is not known to have ended is not heard before it counts as missing: a pause is shorter.
const missedAfter = 2 * time.Second

// peerView is what the brokers that answer believe about one.
type peerView struct {
	observers, missing int
	since              time.Duration // for which more than half of asked have missed it; 0: fewer do
	stalled            int           // say that its disk hangs
	starved            int           // say that it gets too little of the processors
}

func (c *Snapshot) peerViewOf(id protocol.BrokerID) peerView {
	var o peerView
	var missed []time.Duration
	for _, b := range c.responding() {
		for _, p := range b.Peers {
			if p.Broker != id {
				continue
			}
			o.observers++
			if long, missing := missing(p); missing {
				missed = append(missed, long)
			}
			if p.StalledDisk {
				o.stalled++
			}
			if p.Starved {
				o.starved++
			}
		}
	}
	o.missing = len(missed)
	if 2*o.missing > o.observers {
		slices.Sort(missed)
		o.since = missed[o.missing-o.observers/2-1]
	}
	return o
}

// missing reports whether somebody has not heard another broker for so long that it is not there for it, and how long. A process that ended
// says so by its closed port; of a machine that lost its power or its network nothing is ever known but that it is not heard.
func missing(p client.PeerStatus) (long time.Duration, missing bool) {
	switch p.State {
	case "alive":
		return 0, false
	case "dead":
		return p.Since, true
	case "suspect":
		return p.Silent, p.Silent >= missedAfter
	}
	return p.Since, p.Since >= missedAfter // it was never met
}

// unreachableBrokers finds those that do not answer, or that the others do not hear.
func (c *Snapshot) unreachableBrokers() []Finding {
	var found []Finding
	for _, b := range c.Brokers {
		o := c.peerViewOf(b.ID)
		long := o.since.Round(time.Second)
		switch {
		case b.Err != nil && 2*o.missing > o.observers:
			found = append(found, brokerFinding(b.ID, Warning, "broker_dead", fmt.Sprintf("Broker %d (%s) is not responding, and %d of %d other brokers "+
				"have not heard from it for %v.", b.ID, b.Listen, o.missing, o.observers, long), c.deadBrokerAdvice(b, o.since)))
		case b.Err != nil:
			found = append(found, brokerFinding(b.ID, Warning, "broker_no_answer", fmt.Sprintf("Broker %d (%s) is not responding to this client (%v), but %d of %d other brokers can reach it.",
				b.ID, b.Listen, b.Err, o.observers-o.missing, o.observers), connectionAdvice(b.Err)))
		case 2*o.missing > o.observers:
			found = append(found, brokerFinding(b.ID, Critical, "broker_cut_off", fmt.Sprintf("Broker %d responds to this client, but %d of %d other brokers have not heard from it for %v.",
				b.ID, o.missing, o.observers, long), "Check the network between the brokers, and this broker's raft_listen and certificate. If the others refuse it, as they do after it lost its data_dir, their logs say so."))
		}
		if o.stalled > 0 && 2*o.stalled > o.observers {
			found = append(found, brokerFinding(b.ID, Critical, "disk_hangs", fmt.Sprintf("Broker %d reports that writes to its Raft log hang.", b.ID),
				"Check its disk. The broker has handed over its partitions; if the disk does not recover, stop the broker."))
		}
		if o.starved > 0 && 2*o.starved > o.observers {
			found = append(found, brokerFinding(b.ID, Warning, "broker_starved", fmt.Sprintf("Broker %d reports that it gets too little CPU time; other brokers have taken over its partitions.", b.ID),
				"Check what else runs on its machine, its cgroup limits and, on a virtual machine, steal time."))
		}
	}
	return found
}

// brokenLinks finds brokers that answer and are heard by most, but not by all.
func (c *Snapshot) brokenLinks() []Finding {
	var found []Finding
	for _, b := range c.responding() {
		var unheard []protocol.BrokerID
		for _, p := range b.Peers {
			other, o := Find(c.Brokers, p.Broker), c.peerViewOf(p.Broker)
			if long, missing := missing(p); missing && long >= missedAfter && other != nil && other.Err == nil && 2*o.missing <= o.observers {
				unheard = append(unheard, p.Broker)
			}
		}
		if o := c.peerViewOf(b.ID); len(unheard) > 0 && 2*o.missing <= o.observers {
			found = append(found, brokerFinding(b.ID, Warning, "link_down", fmt.Sprintf("Broker %d cannot reach %s, although other brokers can.", b.ID, phrase.Brokers(unheard)),
				"Check the network between them, and that each trusts the CA of the other's certificate. Their logs say why they cannot connect."))
		}
	}
	return found
}

// connectionAdvice says what to do about a broker that serves, and gives this client an error.
func connectionAdvice(err error) string {
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "Its certificate does not match this client's CA file or the broker's address. Restore the previous certificate, or give all clients and brokers its CA " +
			"(docs/security.md#certificates)."
	case errors.Is(err, protocol.ErrUnauthorized):
		return "It does not accept this client's token or certificate. The auth.* and tls.* settings must be the same on all brokers."
	case errors.Is(err, protocol.ErrUnavailable) && strings.Contains(err.Error(), "does not reach broker"): // a relay's answer
		return "Check the network between the two brokers' raft_listen addresses, and that each trusts the other's certificate."
	}
	return "Check the network between this machine and its listen address with `trunkline cluster connectivity`."
}

// deadBrokerAdvice says what is done about a broker that is dead.
func (c *Snapshot) deadBrokerAdvice(b client.BrokerStatus, dead time.Duration) string {
	after := time.Duration(0)
	for _, other := range c.responding() {
		after = max(after, other.RepairAfter)
	}
	held, able := c.replicasOn(b.ID)
	rest := ""
	if lost := held - able; lost > 0 {
		rest = fmt.Sprintf(" %d of its %s cannot be re-replicated: there is no active broker to take them, or too few replicas are left. Bring it back, or add a broker.",
			lost, phrase.Plural(held, "replica"))
	}
	switch {
	case held == 0 && b.State == protocol.BrokerLeaving:
		return "It has no replicas, and is being decommissioned."
	case held == 0:
		return "It has no replicas. Start it again, or decommission it."
	case able == 0:
		return "Start it again." + rest
	case b.State == protocol.BrokerLeaving: // which does not wait for moves.repair_after
		return fmt.Sprintf("It is being decommissioned: its %s are being re-replicated to other brokers.", phrase.Plural(able, "replica")) + rest
	case dead >= after:
		return fmt.Sprintf("Its %s are being re-replicated to other brokers (`trunkline cluster plan` shows the progress, or what blocks it). "+
			"Start it again, or decommission it.", phrase.Plural(able, "replica")) + rest
	}
	return fmt.Sprintf("Start it again. If it stays down, its %s will be re-replicated to other brokers in %v (moves.repair_after is %v).",
		phrase.Plural(able, "replica"), (after-dead).Round(time.Second), after) + rest
}

// replicasOn counts the replicas of a dead broker, and those among them that can be re-replicated elsewhere.
func (c *Snapshot) replicasOn(dead protocol.BrokerID) (held, able int) {
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			if slices.Contains(p.Replicas, dead) {
				held++
				if c.repairable(p, dead) || len(p.Replicas) > t.Replicas && c.hasQuorum(p.Replicas) { // a surplus one needs no successor
					able++
				}
			}
		}
	}
	return held, able
}

// repairable reports whether a partition can get a replica in place of that on a dead broker: a majority of its replicas must be there to
// decide it, and an active broker without one to take it.
func (c *Snapshot) repairable(p client.TopicPartition, dead protocol.BrokerID) bool {
	there := xslices.Count(p.Replicas, func(r protocol.BrokerID) bool { return r != dead && c.alive(r) })
	return there > len(p.Replicas)/2 && slices.ContainsFunc(c.Brokers, func(b client.BrokerStatus) bool {
		return b.ID != dead && b.State == protocol.BrokerActive && c.alive(b.ID) && !slices.Contains(p.Replicas, b.ID)
	})
}

// manyStarting is more replicas than an ordinary new topic leaves unstarted for a moment.
const manyStarting = 100

func (c *Snapshot) unready() []Finding {
	var found []Finding
	for _, b := range c.responding() {
		if b.NotReady == "" && b.Missing-b.RecoveringTotal >= manyStarting {
			found = append(found, brokerFinding(b.ID, Warning, "replicas_starting", fmt.Sprintf("Broker %d has yet to start %s.", b.ID,
				phrase.Plural(b.Missing, "replica")), "If this persists, check its log, its memory and its disk."))
		}
		if b.NotReady == "" {
			continue
		}
		text := fmt.Sprintf("Broker %d is not serving: %s", b.ID, b.NotReady)
		if !strings.HasSuffix(text, "?") {
			text += "."
		}
		if b.Missing > 0 {
			text += fmt.Sprintf(" It is not running %s that it should host.", phrase.Plural(b.Missing, "replica"))
		}
		found = append(found, brokerFinding(b.ID, Warning, "broker_not_ready", text, "If this persists, check its log for the cause."))
	}
	return found
}

// voters returns who votes on the metadata, in order, by the word of the broker that knows most. Only founders know of one that never came.
func (c *Snapshot) voters() []protocol.BrokerID {
	var voters []protocol.BrokerID
	newest := uint64(0)
	for _, b := range c.responding() {
		if b.MetadataVersion > newest || b.MetadataVersion == newest && len(b.MetadataVoters) > len(voters) {
			newest, voters = b.MetadataVersion, b.MetadataVoters
		}
	}
	return slices.Sorted(slices.Values(voters))
}

// hasQuorum reports whether most of these brokers are there.
func (c *Snapshot) hasQuorum(ids []protocol.BrokerID) bool {
	return len(ids)-len(slices.DeleteFunc(slices.Clone(ids), c.alive)) > len(ids)/2
}

// metadata finds what is wrong with the shard of the metadata.
func (c *Snapshot) metadata() []Finding {
	var found []Finding
	voters := c.voters()
	if len(voters) == 0 {
		return nil
	}
	dead := slices.DeleteFunc(slices.Clone(voters), c.alive)
	leader := c.MetadataLeader() != 0 && c.hasQuorum(voters) // who is left believes in a leader for some seconds
	if !leader {
		advice := ""
		if !c.hasQuorum(voters) {
			advice = c.recoveryAdvice()
		}
		found = append(found, clusterFinding(Critical, "metadata_leaderless", fmt.Sprintf("The cluster's metadata has no leader: partitions that have a leader keep working, but topics, "+
			"brokers and replicas cannot be changed. %s", describeUnreachable(dead)),
			fmt.Sprintf("A majority of its voters, which are %s, must be running and able to reach each other.", phrase.Brokers(voters))+advice).causedBy(dead))
	}
	for _, id := range voters {
		if Find(c.Brokers, id) == nil {
			found = append(found, brokerFinding(id, Warning, "founder_missing", fmt.Sprintf("Broker %d is a founding member of the cluster but has never connected.", id),
				"Start it. If it is running, its address in `seeds` or `members` may be wrong. Its log says which brokers it cannot reach."))
		}
	}
	switch {
	case len(voters) == 1 && len(c.Brokers) > 2:
		found = append(found, clusterFinding(Warning, "metadata_single_voter", fmt.Sprintf("The cluster's metadata depends on broker %d alone: "+
			"if that broker is lost, topics, brokers and replicas cannot be changed until you recover the cluster.", voters[0]),
			"The cluster adds voters as soon as three brokers are active and have caught up; `trunkline cluster plan` shows what it waits for."))
	case len(voters)%2 == 0:
		found = append(found, clusterFinding(Info, "metadata_even_voters", fmt.Sprintf("The cluster's metadata has %d voters: it tolerates no more failures "+
			"than with %d.", len(voters), len(voters)-1), ""))
	}
	if leader && len(dead) > 0 && len(voters)-len(dead)-1 <= len(voters)/2 {
		found = append(found, clusterFinding(Warning, "metadata_last_straw", fmt.Sprintf("There is no answer from %s, out of %d metadata voters. If "+
			"one more fails, topics, brokers and replicas cannot be changed.", phrase.Brokers(dead), len(voters)), fmt.Sprintf("Bring back %s.", phrase.Brokers(dead))).causedBy(dead))
	}
	return found
}

// recoveryAdvice names all absent brokers, because the command refuses to run while any other is down.
func (c *Snapshot) recoveryAdvice() string {
	var absent []string
	for _, b := range c.Brokers {
		if !c.alive(b.ID) {
			absent = append(absent, fmt.Sprint(uint64(b.ID)))
		}
	}
	if len(absent) == 0 {
		return ""
	}
	return fmt.Sprintf(" If the data is permanently lost, run `trunkline cluster recover --lost %s --dry-run`, and see "+
		"docs/recovery.md#a-majority-is-lost.", strings.Join(absent, ","))
}

func describeUnreachable(ids []protocol.BrokerID) string {
	if len(ids) == 0 {
		return "All voters are responding to this client."
	}
	return "There is no answer from " + phrase.Brokers(ids) + "."
}

// unavailablePartitions finds partitions that take no publishes.
func (c *Snapshot) unavailablePartitions() []Finding {
	var lost, leaderless []protocol.TopicPartition
	missing, seen := map[protocol.BrokerID]bool{}, map[protocol.TopicPartition]bool{}
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			if c.hasQuorum(p.Replicas) {
				continue
			}
			tp := protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}
			lost, seen[tp] = append(lost, tp), true
			for _, b := range slices.DeleteFunc(slices.Clone(p.Replicas), c.alive) {
				missing[b] = true
			}
		}
	}
	for _, b := range c.responding() {
		for _, p := range b.Leaderless {
			tp := protocol.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			if !seen[tp] && !c.hasLeader(tp) {
				leaderless, seen[tp] = append(leaderless, tp), true
			}
		}
	}
	var found []Finding
	if len(lost) > 0 {
		absent := slices.Sorted(maps.Keys(missing))
		found = append(found, clusterFinding(Critical, "partitions_stopped", fmt.Sprintf("Quorum is lost on %s, so publishing fails there: %s. Most of their replicas are on "+
			"brokers that are not responding.", phrase.Plural(len(lost), "partition"), c.Names(lost)), fmt.Sprintf("Bring back %s. No acknowledged record is lost as long as "+
			"their data is intact.", phrase.Brokers(absent))+c.recoveryAdvice()).
			causedBy(absent).affecting(c.topicsOf(lost)))
	}
	if len(leaderless) > 0 {
		found = append(found, clusterFinding(Critical, "partitions_leaderless", fmt.Sprintf("There is no leader for %s, although most of the brokers involved are responding: %s.",
			phrase.Plural(len(leaderless), "partition"), c.Names(leaderless)), "An election should finish within seconds. If it does not, check the logs of these brokers. "+
			"If `trunkline cluster recover` was interrupted, run it again.").
			causedBy(c.absentFrom(leaderless)).affecting(c.topicsOf(leaderless)))
	}
	return found
}

// hasLeader reports whether a partition has a leader although a replica knows none: those that know none are no majority, and another one knows one.
func (c *Snapshot) hasLeader(tp protocol.TopicPartition) bool {
	i := slices.IndexFunc(c.Topics, func(t client.Topic) bool { return t.ID == tp.Topic })
	if i < 0 || int(tp.Partition) >= len(c.Topics[i].Partitions) {
		return false
	}
	replicas := c.Topics[i].Partitions[tp.Partition].Replicas
	knowing, missing := 0, 0
	for _, id := range replicas {
		switch b := Find(c.Brokers, id); {
		case b == nil || b.Err != nil:
		case b.Missing > 0 || b.LeaderlessTotal > len(b.Leaderless) || slices.ContainsFunc(b.Leaderless, func(p client.UnhealthyPartition) bool {
			return p.Topic == tp.Topic && p.Partition == tp.Partition
		}):
			missing++
		default:
			knowing++
		}
	}
	return knowing > 0 && 2*missing < len(replicas)
}

// absentFrom returns the brokers with replicas of some partitions that are not there.
func (c *Snapshot) absentFrom(partitions []protocol.TopicPartition) []protocol.BrokerID {
	absent := map[protocol.BrokerID]bool{}
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			if !slices.Contains(partitions, protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}) {
				continue
			}
			for _, b := range p.Replicas {
				if !c.alive(b) {
					absent[b] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(absent))
}

// outOfQuorum returns the partitions, and the metadata as one, most of whose replicas are not there.
func (c *Snapshot) outOfQuorum() map[protocol.TopicPartition]bool {
	voters := c.voters()
	out := map[protocol.TopicPartition]bool{{}: len(voters) > 0 && !c.hasQuorum(voters)}
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			if !c.hasQuorum(p.Replicas) {
				out[protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}] = true
			}
		}
	}
	return out
}

// underReplicated finds partitions with replicas that lack records, as their leaders say. One that has lost its majority is led for some seconds more,
// and is worse off than that.
func (c *Snapshot) underReplicated() []Finding {
	total, atRisk := 0, 0
	var named []protocol.TopicPartition
	on, lost := map[protocol.BrokerID]bool{}, c.outOfQuorum()
	for _, b := range c.responding() {
		total += b.BehindTotal
		atRisk += b.LastStraw
		for _, p := range b.Behind {
			tp := protocol.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			if lost[tp] {
				total, atRisk = total-1, atRisk-1
				continue
			}
			named = append(named, tp)
			for _, broker := range p.Brokers {
				on[broker] = true
			}
		}
	}
	if len(named) == 0 {
		return nil
	}
	lagging := slices.Sorted(maps.Keys(on))
	text := fmt.Sprintf("The cluster has %s. Replicas on %s are more than 1 s behind or are not responding: %s.",
		phrase.Plural(total, "under-replicated partition"), phrase.Brokers(lagging), c.namesOf(named, total))
	if atRisk > 0 {
		text += fmt.Sprintf(" %d of them lose quorum if another replica fails.", atRisk)
	}
	return []Finding{clusterFinding(Warning, "under_replicated", text, "Do not stop any other broker now. Replicas catch up automatically if their broker is running and can reach the leader.").causedBy(lagging)}
}

// tooFewReplicas finds topics whose partitions have fewer replicas than wanted.
func (c *Snapshot) tooFewReplicas() []Finding {
	var words, topics []string
	for _, t := range c.Topics {
		n := xslices.Count(t.Partitions, func(p client.TopicPartition) bool { return len(p.Replicas) < t.Replicas })
		if n > 0 {
			words = append(words, fmt.Sprintf("%d of topic %s, configured for %d", n, t.Name, t.Replicas))
			topics = append(topics, t.Name)
		}
	}
	if len(words) == 0 {
		return nil
	}
	return []Finding{clusterFinding(Warning, "too_few_replicas", "Partitions have fewer replicas than configured: "+firstFew(words)+".",
		"Replicas are added as soon as brokers are available. `trunkline cluster plan` shows the progress.").affecting(topics)}
}
