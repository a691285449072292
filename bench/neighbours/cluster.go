// Package neighbours checks that no tenant can stop another. A quiet tenant uses all four protocols while bad neighbours
// misbehave, either one at a time ([Compare]) or all at once against a small broker ([Limited]). bench/README.md
// describes the method.
package neighbours

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// patience is how long a well-behaved client waits for an answer.
const patience = 10 * time.Second

// overhead bounds the work around each measurement. Without a deadline, the SDK would wait for a hung broker forever.
const overhead = 90 * time.Second

// Options configure a run.
type Options struct {
	Binary     string // the path of trunklined
	Brokers    int    // in each cluster
	Neighbours []string
	Duration   time.Duration // of each measurement
	Keep       bool          // keep the brokers' logs and data
	Report     io.Writer
	Progress   io.Writer

	// These apply to Compare.
	Rounds int
	Warmup time.Duration

	// These apply to Limited.
	Tool        string // the path of trunkline
	NoCgroup    bool
	HeapProfile string // a file for the profile of the largest heap; empty for none
}

func (o Options) validate() error {
	for _, name := range o.Neighbours {
		if !slices.Contains(All(), name) {
			return fmt.Errorf("there is no neighbour %q: choose from %s", name, strings.Join(All(), ", "))
		}
	}
	if len(o.Neighbours) == 0 || o.Duration <= 0 || o.Rounds <= 0 {
		return errors.New("a run needs a neighbour, a positive duration and at least one round")
	}
	return nil
}

// cluster has access control, no quotas, and a quiet tenant. All clients enter through its first broker.
type cluster struct {
	*testbed.Bed
	quiet endpoint
}

func topicOf(neighbour string) string   { return neighbour + ".data" }
func quietTopic(protocol string) string { return "quiet." + protocol }

// withCluster calls f with a new cluster, whose first broker runs in the given place.
func withCluster(ctx context.Context, o Options, first localcluster.Place, f func(*cluster) error) (err error) {
	if err := o.validate(); err != nil {
		return err
	}
	rule := func(topic string) string { return topic + "/{key}=" + topic }
	rules := []string{rule(quietTopic("mqtt"))}
	for _, name := range o.Neighbours {
		if protocol, _ := parseName(name); protocol == "mqtt" {
			rules = append(rules, rule(topicOf(name)))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, overhead)
	defer cancel()
	c := &cluster{Bed: testbed.New("neighbours", o.Progress)}
	defer func() { err = errors.Join(err, c.close(o.Keep)) }()
	err = c.Up(ctx, localcluster.Spec{
		Brokers: o.Brokers, Binary: o.Binary, Kafka: true, MQTT: true, Places: []localcluster.Place{first},
		AllProcessors: true,
		Config:        map[string]string{"auth.access_control": "true", "mqtt.rules": localcluster.List(rules...)},
	})
	if err != nil {
		return err
	}
	if c.quiet, err = c.addTenant(ctx, "quiet", xslices.Map(protocols, quietTopic)...); err != nil {
		return err
	}
	// The first clients make the brokers create their internal topics, which no measurement should include.
	if err := c.withQuietTenant(ctx, func(*quietTenant) error { return nil }); err != nil {
		return err
	}
	return f(c)
}

// close kills the brokers, because a graceful stop would wait for the connections of the killed neighbours.
func (c *cluster) close(keep bool) error {
	if c.Cluster != nil {
		for _, b := range c.Cluster.Brokers() {
			_ = c.Cluster.Kill(context.Background(), b.ID) // It may have died, and Close reports a survivor.
		}
	}
	return c.Close(keep)
}

func (c *cluster) addIdentity(ctx context.Context, name string, rule client.Rule) (endpoint, error) {
	file, err := client.LoadContext(c.Cluster.Context())
	if err != nil {
		return endpoint{}, err
	}
	if _, err := c.Client.Admin().ChangeIdentity(ctx, name, client.IdentityChange{Create: true, Grant: []client.Rule{rule}}); err != nil {
		return endpoint{}, err
	}
	token, err := c.Client.Admin().AddToken(ctx, name, client.TokenSpec{Name: "token"})
	return endpoint{Broker: c.Cluster.Brokers()[0], CA: file.CA, Token: token}, err
}

// addTenant returns the endpoint of the tenant's first topic.
func (c *cluster) addTenant(ctx context.Context, name string, topics ...string) (endpoint, error) {
	spec := client.TopicSpec{Partitions: 1, TopicConfig: client.TopicConfig{RetentionBytes: 256 << 20}}
	if _, b := parseName(name); b.full {
		spec.TopicConfig = client.TopicConfig{RetentionBytes: 1 << 20, QueueRetention: true}
	}
	e, err := c.addIdentity(ctx, name, client.Rule{Role: protocol.RoleManage, Topics: name + ".*"})
	for _, topic := range topics {
		if err == nil {
			_, err = c.Client.Admin().CreateTopic(ctx, topic, spec)
		}
	}
	e.Topic = topics[0]
	return e, wrap("create the tenant "+name, err)
}

// wrap says what has failed, if anything has.
func wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}
