package kafka

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/nodes"
	"github.com/trunkline/trunkline/internal/wait"
)

// system is one cluster.
type system struct {
	*nodes.Set // nil: not ours

	profile profile
	tls     *tls.Config // of clients; nil: nothing is encrypted
	dir     string
	addrs   []string
	servers []driver.Setting // of own nodes
	version string
	admin   *kgo.Client
}

// readVersion takes the version from the first node's log, where the server says it; a cluster of others does not tell, but
// the requests that it knows do.
func (s *system) readVersion(ctx context.Context) error {
	if s.Set == nil {
		brokers, err := kadm.NewClient(s.admin).ApiVersions(ctx)
		if err != nil {
			return fmt.Errorf("ask kafka at %s for its version: %w", strings.Join(s.addrs, ","), err)
		}
		for _, b := range brokers.Sorted() {
			s.version = b.VersionGuess() + " (by the requests it knows)"
		}
		return nil
	}
	text, err := os.ReadFile(s.Nodes()[0].Log)
	if err != nil {
		return fmt.Errorf("read kafka's version: %w", err)
	}
	if _, after, ok := bytes.Cut(text, []byte("Kafka version: ")); ok {
		s.version = string(bytes.Fields(after)[0])
	}
	return nil
}

// About says what was measured.
func (s *system) About() driver.About {
	a := driver.About{
		System: "kafka", Profile: s.profile.name, Version: s.version, Client: "franz-go " + moduleVersion("github.com/twmb/franz-go"),
		Ack: "Every in-sync replica, at least a majority (min.insync.replicas), has the message in its page cache; " +
			"nothing is fsynced before the acknowledgement.",
		NoDuplicates: true,
		Ordered:      true,
		Encrypted:    s.profile.tls,
		Compressed:   s.profile.lz4,
	}
	if s.profile.flush {
		a.Durable = true
		a.Ack = "Every in-sync replica, at least a majority (min.insync.replicas), has appended the batch with the message to its log " +
			"and fsynced it."
	}
	if s.Set != nil {
		a.Config = append(a.Config, s.servers...)
		a.Config = append(a.Config, driver.Setting{
			Key: "JVM", Value: strings.Join(jvm, " "), Why: "those of the distribution's kafka-server-start.sh",
		})
	}
	a.Config = append(a.Config, s.topicSettings(3)...)
	a.Config = append(a.Config, s.clientSettings()...)
	return a
}

// moduleVersion is what this program was built with.
func moduleVersion(path string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == path {
				return m.Version
			}
		}
	}
	return "of unknown version"
}

// topicSettings are those of each topic.
func (s *system) topicSettings(replicas int) []driver.Setting {
	set := []driver.Setting{{
		Key: "min.insync.replicas", Value: strconv.Itoa(replicas/2 + 1),
		Why: "topic: acks=all needs a majority of the replicas in sync",
	}}
	if s.profile.flush {
		set = append(set, driver.Setting{
			Key: "flush.messages", Value: "1",
			Why: "topic: leader and followers fsync each append, a follower before it fetches on, which is what the ack waits for",
		})
	}
	return set
}

// CreateTopic makes a topic and waits until every broker knows the leader of each partition.
func (s *system) CreateTopic(ctx context.Context, t driver.Topic) error {
	configs := make(map[string]*string)
	for _, set := range s.topicSettings(t.Replicas) {
		configs[set.Key] = kadm.StringPtr(set.Value)
	}
	_, err := kadm.NewClient(s.admin).CreateTopic(ctx, int32(t.Partitions), int16(t.Replicas), configs, t.Name)
	if err != nil {
		return fmt.Errorf("create topic %s: %w", t.Name, err)
	}
	if err := wait.Until(ctx, askEvery, func() error { return s.known(ctx, t) }); err != nil {
		return fmt.Errorf("create topic %s: %w", t.Name, err)
	}
	return nil
}

// known returns nil once every broker knows the leader of each partition.
func (s *system) known(ctx context.Context, t driver.Topic) error {
	meta, err := askMetadata(ctx, s.admin, []string{})
	if err != nil {
		return err
	}
	for _, b := range meta.Brokers {
		leaders, err := leadersAt(ctx, s.admin.Broker(int(b.NodeID)), t.Name)
		if err != nil {
			return err
		}
		if len(leaders) != t.Partitions || slices.Contains(leaders, 0) {
			return fmt.Errorf("broker %d does not know the leader of each partition yet", b.NodeID)
		}
	}
	return nil
}

// Leaders returns what one of the brokers knows.
func (s *system) Leaders(ctx context.Context, topic string) ([]int, error) {
	return leadersAt(ctx, s.admin, topic)
}

func leadersAt(ctx context.Context, to kmsg.Requestor, topic string) ([]int, error) {
	meta, err := askMetadata(ctx, to, []string{topic})
	if err != nil {
		return nil, err
	}
	if len(meta.Topics) != 1 {
		return nil, fmt.Errorf("leaders of %s: kafka told about %d topics", topic, len(meta.Topics))
	}
	t := meta.Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
		return nil, fmt.Errorf("leaders of %s: %w", topic, err)
	}
	leaders := make([]int, len(t.Partitions))
	for _, p := range t.Partitions {
		if int(p.Partition) < len(leaders) {
			leaders[p.Partition] = max(int(p.Leader), 0)
		}
	}
	return leaders, nil
}

// group names the consumer group of a subscription. Names of topics have no dot, so the prefix says whose it is.
func group(topic, subscription string) string { return topic + "." + subscription }

// DeleteTopic deletes a topic and the groups of its subscriptions. Their consumers must be closed.
func (s *system) DeleteTopic(ctx context.Context, name string) error {
	admin := kadm.NewClient(s.admin)
	if _, err := admin.DeleteTopic(ctx, name); err != nil {
		return fmt.Errorf("delete topic %s: %w", name, err)
	}
	groups, err := admin.ListGroups(ctx)
	if err != nil {
		return fmt.Errorf("list the groups of topic %s: %w", name, err)
	}
	ours := slices.DeleteFunc(groups.Groups(), func(g string) bool { return !strings.HasPrefix(g, group(name, "")) })
	deleted, err := admin.DeleteGroups(ctx, ours...)
	if err != nil {
		return fmt.Errorf("delete the groups of topic %s: %w", name, err)
	}
	// Kafka removes an empty group by itself when its last topic goes.
	if err := deleted.Error(); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fmt.Errorf("delete the groups of topic %s: %w", name, err)
	}
	return nil
}

// Close ends the client, the nodes and what they stored.
func (s *system) Close(context.Context) error {
	if s.admin != nil {
		s.admin.Close()
	}
	if s.Set == nil {
		return nil
	}
	return errors.Join(s.Down(), os.RemoveAll(s.dir))
}
