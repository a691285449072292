package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Severity says how much a Finding matters. Its value is the command's exit code: 1 is left to commands that do not succeed.
type Severity int

const (
	Info     Severity = 0 // worth knowing
	Warning  Severity = 2 // somebody should do something before the next fault
	Critical Severity = 3 // something does not work
)

func (s Severity) String() string {
	return map[Severity]string{Info: "info", Warning: "warning", Critical: "critical"}[s]
}

// MarshalText implements encoding.TextMarshaler.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Finding is one thing about the cluster that is not as it should be, in sentences.
type Finding struct {
	Severity Severity `json:"severity"`
	Code     string   `json:"code"` // for programs; does not change
	Text     string   `json:"text"`
	ToDo     string   `json:"to_do,omitempty"`
	Resource string   `json:"resource"` // what it is about: "cluster", "broker/N", "identity/NAME", "topic/NAME", "group/NAME" or "subscription/TOPIC/NAME"
	// CausedBy are the brokers whose trouble, if they have any, explains all of this.
	CausedBy []protocol.BrokerID `json:"-"`
	// Affected names the topics or credentials that one finding covers together, so that its alarm can report a new one.
	Affected []string `json:"-"`
}

func clusterFinding(s Severity, code, text, toDo string) Finding {
	return Finding{Severity: s, Code: code, Text: text, ToDo: toDo, Resource: "cluster"}
}

func brokerFinding(id protocol.BrokerID, s Severity, code, text, toDo string) Finding {
	return Finding{Severity: s, Code: code, Text: text, ToDo: toDo, Resource: BrokerResource(id)}
}

// BrokerResource is the Resource of findings about one broker.
func BrokerResource(id protocol.BrokerID) string { return fmt.Sprintf("broker/%d", id) }

func (f Finding) causedBy(ids []protocol.BrokerID) Finding {
	f.CausedBy = ids
	return f
}

func (f Finding) affecting(names []string) Finding {
	f.Affected = names
	return f
}

// topicsOf returns the names of the topics to which partitions belong. The metadata has the name "".
func (c *Snapshot) topicsOf(partitions []protocol.TopicPartition) []string {
	byID := make(map[protocol.TopicID]string, len(c.Topics))
	for _, t := range c.Topics {
		byID[t.ID] = t.Name
	}
	return xslices.Map(partitions, func(tp protocol.TopicPartition) string { return byID[tp.Topic] })
}

// Snapshot is the state of a cluster from which the findings are derived.
type Snapshot struct {
	Brokers []client.BrokerStatus
	Topics  []client.Topic
	Moving  int // under way
	// Transactions is nil unless they were asked for, and TransactionsErr is why that failed.
	Transactions    *Transactions
	TransactionsErr error
	// Identities is nil unless a finding needs them and the client may list them.
	Identities []client.Identity
}

// HasInternalTopic reports whether the brokers have created an internal topic, which they do at its first use.
func (c *Snapshot) HasInternalTopic(name string) bool {
	return slices.ContainsFunc(c.Topics, func(t client.Topic) bool { return t.Name == name && t.Internal() })
}

// Read asks the cluster.
func Read(ctx context.Context, a Admin) (*Snapshot, error) { return ReadAgain(ctx, a, nil) }

// ReadAgain is Read for a caller that polls. It takes a long list of topics from the last snapshot, which may be nil,
// unless the brokers show that the list may have changed.
func ReadAgain(ctx context.Context, a Admin, last *Snapshot) (*Snapshot, error) {
	brokers, err := a.ClusterStatus(ctx)
	if err != nil {
		return nil, err
	}
	var topics []client.Topic
	if last != nil && len(last.Topics) > manyTopics && slices.EqualFunc(last.Brokers, brokers, sameTopics) {
		topics = last.Topics
	} else if topics, err = a.ListTopics(ctx); err != nil {
		return nil, err
	}
	moves, err := a.Moves(ctx)
	if err != nil {
		return nil, err
	}
	c := &Snapshot{Brokers: brokers, Topics: topics, Moving: len(moves)}
	c.readIdentities(ctx, a)
	return c, nil
}

// manyTopics is where listing them begins to cost more than the rest of a snapshot.
const manyTopics = 1000

// sameTopics reports whether a broker has shown no change of the metadata or of its leaderships between two reports.
func sameTopics(a, b client.BrokerStatus) bool {
	answers := a.ID == b.ID && (a.Err == nil) == (b.Err == nil)
	return answers && a.MetadataVersion == b.MetadataVersion && a.Leading == b.Leading && a.LeaderlessTotal == b.LeaderlessTotal
}

// pollInterval is the pause between two looks at a cluster that may settle.
const pollInterval = 250 * time.Millisecond

// ReadSettled asks again for a while if what it sees may pass at once.
func ReadSettled(ctx context.Context, a Admin) (*Snapshot, error) {
	for end := time.Now().Add(missedAfter + 2*pollInterval); ; {
		facts, err := Read(ctx, a)
		if err != nil || !facts.transient() || time.Now().After(end) {
			return facts, err
		}
		if !wait.For(ctx, pollInterval) {
			return facts, nil
		}
	}
}

// transient reports whether a broker does not answer that the others have heard lately, or all answer and one has just come back from such a
// pause, and its replicas lack a moment.
func (c *Snapshot) transient() bool {
	silent, behind, stuck := 0, false, false
	for _, b := range c.Brokers {
		if o := c.peerViewOf(b.ID); b.Err != nil && 2*o.missing <= o.observers {
			return true
		}
		if b.Err != nil {
			silent++
		}
		behind = behind || b.BehindTotal > 0
		stuck = stuck || c.stuck(&b) // or it is between two moves
	}
	return (behind || stuck) && silent == 0
}

// Admin is the part of client.Admin that tells the facts.
type Admin interface {
	ClusterStatus(context.Context) ([]client.BrokerStatus, error)
	ListTopics(context.Context) ([]client.Topic, error)
	Moves(context.Context) ([]client.Move, error)
}

// Diagnose returns what is found, the worst first.
func (c *Snapshot) Diagnose() []Finding {
	var found []Finding
	for _, look := range []func(*Snapshot) []Finding{
		(*Snapshot).unreachableBrokers, (*Snapshot).brokenLinks, (*Snapshot).unready, (*Snapshot).metadata, (*Snapshot).unavailablePartitions, (*Snapshot).underReplicated, (*Snapshot).stalledSubscriptions,
		(*Snapshot).tooFewReplicas, (*Snapshot).fragileTopics, (*Snapshot).crashLoops, (*Snapshot).credentials,
		(*Snapshot).disks, (*Snapshot).overloaded, (*Snapshot).clients, (*Snapshot).memory, (*Snapshot).damage, (*Snapshot).states, (*Snapshot).versions,
		(*Snapshot).level, (*Snapshot).clocks, (*Snapshot).balance, (*Snapshot).unauthenticated, (*Snapshot).provider, (*Snapshot).duplicateClusters, (*Snapshot).diverged, (*Snapshot).recovering,
		(*Snapshot).credentialsWithoutCA, (*Snapshot).subscriptionsWithoutOwner,
		(*Snapshot).notStrict, (*Snapshot).policiesWithoutAuthor, (*Snapshot).kafkaAddresses, (*Snapshot).longTransactions, (*Snapshot).unlistedTransactions,
		(*Snapshot).namedListeners, (*Snapshot).addressClaims, (*Snapshot).archive,
		(*Snapshot).reachedQuotas, (*Snapshot).zoneMajorities, (*Snapshot).pausedRetention,
	} {
		found = append(found, look(c)...)
	}
	slices.SortStableFunc(found, func(a, b Finding) int { return cmp.Compare(b.Severity, a.Severity) })
	return found
}

// responding returns the brokers that answered.
func (c *Snapshot) responding() []client.BrokerStatus {
	return slices.DeleteFunc(slices.Clone(c.Brokers), func(b client.BrokerStatus) bool { return b.Err != nil })
}

// alive reports whether a broker answers, here or the others: this program may be cut off from one that serves.
func (c *Snapshot) alive(id protocol.BrokerID) bool {
	if b := Find(c.Brokers, id); b != nil && b.Err == nil {
		return true
	}
	o := c.peerViewOf(id)
	return 2*o.missing < o.observers
}

// Names names partitions, the first five of them.
func (c *Snapshot) Names(all []protocol.TopicPartition) string { return c.namesOf(all, len(all)) }

// namesOf is Names for a list that has only some of total partitions.
func (c *Snapshot) namesOf(all []protocol.TopicPartition, total int) string {
	const most = 5
	topics := map[protocol.TopicID]string{0: phrase.Metadata}
	for _, t := range c.Topics {
		topics[t.ID] = t.Name
	}
	words := xslices.Map(all[:min(len(all), most)], func(tp protocol.TopicPartition) string {
		return phrase.Partition(topics[tp.Topic], uint32(tp.Partition))
	})
	list := strings.Join(words, ", ")
	if left := total - len(words); left > 0 {
		list += fmt.Sprintf(" and %d more", left)
	}
	return list
}

// MetadataLeader returns who leads the metadata, as the first broker that knows one says; 0: nobody does.
func (c *Snapshot) MetadataLeader() protocol.BrokerID {
	for _, b := range c.responding() {
		if b.MetadataLeader != 0 {
			return b.MetadataLeader
		}
	}
	return 0
}

// Releases names what the brokers run.
func (c *Snapshot) Releases() string {
	names := xslices.Map(c.responding(), func(b client.BrokerStatus) string { return b.Version })
	slices.Sort(names)
	return "release " + strings.Join(slices.Compact(names), ", ")
}

// Find returns one of the brokers, nil if it is not among them.
func Find(brokers []client.BrokerStatus, id protocol.BrokerID) *client.BrokerStatus {
	for i := range brokers {
		if brokers[i].ID == id {
			return &brokers[i]
		}
	}
	return nil
}
