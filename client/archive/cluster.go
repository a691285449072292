package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ClusterBackup is the part of a cluster's metadata that is visible to clients.
type ClusterBackup struct {
	Cluster string        `json:"cluster"`
	Taken   time.Time     `json:"taken"`
	Topics  []TopicBackup `json:"topics"`           // sorted by name
	Brokers []Broker      `json:"brokers"`          // informational; brokers are not restored
	Access  *AccessBackup `json:"access,omitempty"` // nil if there were no identities and access control was disabled
}

// TopicBackup is a topic with the cursors of its subscriptions and the offsets of its consumer groups. [Import]
// restores both together with the records, and takes any that an export lacks from here.
type TopicBackup struct {
	Shape
	Subscriptions []Cursor      `json:"subscriptions,omitempty"`
	Groups        []GroupOffset `json:"groups,omitempty"`
}

// Broker describes a broker at the time of the backup.
type Broker struct {
	ID     protocol.BrokerID `json:"id"`
	Listen string            `json:"listen"`
	Zone   string            `json:"zone,omitempty"`
	State  string            `json:"state"`
}

// BackupCluster writes the cluster's metadata to a file, atomically replacing any existing one. It fails if a leader
// does not respond within 30 seconds, because the cursors would be incomplete.
func BackupCluster(ctx context.Context, c *client.Client, file string) (*ClusterBackup, error) {
	b, err := insist(ctx, func(ctx context.Context) (*ClusterBackup, error) { return takeBackup(ctx, c) })
	if err == nil {
		err = writeSealed(file, clusterFormat, b)
	}
	if err != nil {
		return nil, fmt.Errorf("back up the cluster to %s: %w", file, err)
	}
	return b, nil
}

func takeBackup(ctx context.Context, c *client.Client) (*ClusterBackup, error) {
	a := c.Admin()
	name, err := clusterName(ctx, a)
	if err != nil {
		return nil, err
	}
	b := &ClusterBackup{Cluster: name, Taken: time.Now().UTC().Truncate(time.Millisecond)}
	topics, err := a.ListTopics(ctx)
	if err != nil {
		return nil, err
	}
	groups, err := a.GroupOffsets(ctx, "")
	if err != nil {
		return nil, err
	}
	for i := range topics {
		if topics[i].Internal() {
			continue // brokers create it when it is needed
		}
		t := TopicBackup{Shape: shapeOf(&topics[i]), Groups: groupOffsetsOf(groups[topics[i].Name])}
		subscriptions, err := a.Subscriptions(ctx, t.Name)
		if err != nil {
			return nil, err
		}
		for _, s := range subscriptions {
			if !protocol.IsGroupQueue(s.Subscription) { // without its members, nothing would use or delete it
				t.Subscriptions = append(t.Subscriptions, cursorOf(s))
			}
		}
		b.Topics = append(b.Topics, t)
	}
	b.Access, err = takeAccess(ctx, a)
	if err != nil {
		return nil, err
	}
	for _, x := range c.Brokers() {
		b.Brokers = append(b.Brokers, Broker{ID: x.ID, Listen: x.Listen, Zone: x.Zone, State: x.State.String()})
	}
	return b, nil
}

// Restored is the result of [RestoreCluster].
type Restored struct {
	Created []string // topics that were created
	Present []string // topics that already existed with the same shape
	// Reserved lists the topics that were left out because the cluster keeps their names for its internal ones.
	Reserved []string

	Backup *AccessBackup   // the backup's access control configuration, if any
	Access *RestoredAccess // nil unless RestoreOptions.Access is set and there was something to restore

	// GroupOffsets is the number of the backup's offsets of consumer groups. In an empty topic they would skip records,
	// so [Import] restores them.
	GroupOffsets int
}

// RestoreCluster creates, without records, the topics in a backup that the cluster lacks. Before it creates any, it
// fails with [ErrShape] if one of the backup's topics exists with a different shape. If it is interrupted, run it
// again.
func RestoreCluster(ctx context.Context, c *client.Client, file string) (*Restored, error) {
	return RestoreClusterWith(ctx, c, file, RestoreOptions{})
}

// RestoreOptions controls how a backup is restored.
type RestoreOptions struct {
	Replicas int // replication factor of every topic, for a smaller cluster; 0 keeps the original
	// Access creates the identities that the cluster lacks, with their rules, quotas, passwords, certificates and
	// claims. In the cluster that the backup was taken from, those were deleted since, so the restore fails with
	// [ErrRevoked].
	Access bool
	// ReviveRevokedRights lets Access create them in that cluster too.
	ReviveRevokedRights bool
}

// RestoreClusterWith is like [RestoreCluster] but takes options.
func RestoreClusterWith(ctx context.Context, c *client.Client, file string, o RestoreOptions) (*Restored, error) {
	var b ClusterBackup
	err := readSealed(file, clusterFormat, &b)
	if err == nil && o.Access && !o.ReviveRevokedRights {
		err = b.checkNotRevoked(ctx, c.Admin())
	}
	var r *Restored
	if err == nil {
		for i := range b.Topics {
			b.Topics[i].chooseReplicas(o.Replicas)
		}
		r, err = b.restore(ctx, c)
	}
	if err == nil && o.Access && b.Access != nil {
		r.Access, err = b.Access.restore(ctx, c.Admin())
	}
	if err != nil {
		return r, fmt.Errorf("restore the cluster from %s: %w", file, err)
	}
	return r, nil
}

// reserves reports whether a cluster needs a name for an internal topic, now or later. An ordinary topic with that name
// would keep the cluster from having transactions or MQTT sessions. Only a Kafka listener needs the groups topic.
func reserves(name string, brokers []client.Broker, topics []client.Topic) bool {
	if i := slices.IndexFunc(topics, func(t client.Topic) bool { return t.Name == name }); i >= 0 {
		return topics[i].Internal()
	}
	if name == protocol.GroupsTopic {
		return slices.ContainsFunc(brokers, func(b client.Broker) bool { return b.Kafka != "" || b.Listeners.Serves(wire.ListenerKafka) })
	}
	return protocol.InternalTopic(name, true)
}

func (b *ClusterBackup) restore(ctx context.Context, c *client.Client) (*Restored, error) {
	a := c.Admin()
	topics, err := a.ListTopics(ctx)
	if err != nil {
		return nil, err
	}
	r := &Restored{Backup: b.Access}
	// The backups of earlier releases list internal topics as ordinary ones, which must not stop the restore.
	b.Topics = slices.DeleteFunc(b.Topics, func(t TopicBackup) bool {
		reserved := reserves(t.Name, c.Brokers(), topics)
		if reserved {
			r.Reserved = append(r.Reserved, t.Name)
		}
		return reserved
	})
	for _, t := range b.Topics {
		i := slices.IndexFunc(topics, func(have client.Topic) bool { return have.Name == t.Name })
		if i < 0 {
			continue
		}
		if have := shapeOf(&topics[i]); !have.same(&t.Shape) {
			return nil, fmt.Errorf("%w: %s has %v, but the backup has %v", ErrShape, t.Name, &have, &t.Shape)
		}
	}
	for _, t := range b.Topics {
		r.GroupOffsets += len(t.Groups)
		created, err := ensureTopic(ctx, a, &t.Shape)
		switch {
		case err != nil:
			return r, fmt.Errorf("topic %s: %w", t.Name, err)
		case created:
			r.Created = append(r.Created, t.Name)
		default:
			r.Present = append(r.Present, t.Name)
		}
	}
	return r, nil
}

// same reports whether two topics have the same shape, whatever their IDs. It also ignores strict partitioning, because
// an application that has created its bucket again gets that even if the original lacked it. The same holds for the
// default partitioner, as long as the keys stay in their partitions.
func (s *Shape) same(other *Shape) bool {
	x := *other
	x.ID, x.StrictPartitioning, x.DefaultPartitioner = s.ID, s.StrictPartitioning, s.DefaultPartitioner
	if s.Partitions == 1 {
		x.Partitioner = s.Partitioner
	}
	if s.DefaultReplicas || x.DefaultReplicas { // one of the clusters may be too small
		x.Replicas, x.DefaultReplicas = s.Replicas, s.DefaultReplicas
	}
	return *s == x
}

// ensureTopic creates a topic, unless it exists with the same shape.
func ensureTopic(ctx context.Context, a *client.Admin, want *Shape) (created bool, err error) {
	t, err := findTopic(ctx, a, want.Name)
	if err != nil {
		return false, err
	}
	if t == nil {
		_, err = a.CreateTopic(ctx, want.Name, want.spec())
		return err == nil, err
	}
	if have := shapeOf(t); !want.same(&have) {
		return false, fmt.Errorf("%w: it has %v, but the backup has %v", ErrShape, &have, want)
	}
	return false, nil
}
