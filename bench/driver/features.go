package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// Feature is something that a workload needs and that not every driver has.
type Feature string

// The features.
const (
	Topics       Feature = "topics"       // the topic methods of System
	Workers      Feature = "workers"      // ConsumerOptions.Worker
	Buckets      Feature = "buckets"      // its System is a KeyValueStore
	KeyFilters   Feature = "key filters"  // ConsumerOptions.Key
	Transactions Feature = "transactions" // ProducerOptions.Transactional and ConsumerOptions.Committed
	MQTT         Feature = "MQTT"         // Options.MQTT
)

// Has reports whether a driver has a feature. A driver lists those other than Workers in an optional method
// Features() []Feature, and has only Topics without that method.
func Has(d Driver, f Feature) bool {
	if f == Workers {
		return d.Workers()
	}
	if listing, ok := d.(interface{ Features() []Feature }); ok {
		return slices.Contains(listing.Features(), f)
	}
	return f == Topics
}

// Has reports whether the driver has a feature in this profile.
func (p Profile) Has(d Driver, f Feature) bool {
	if p.Features != nil {
		return slices.Contains(p.Features, f)
	}
	return Has(d, f)
}

// NoTopics gives a System without the feature Topics the methods that it cannot have.
type NoTopics struct{}

var errNoTopics = fmt.Errorf("the system has no topics: %w", errors.ErrUnsupported)

// CreateTopic fails.
func (NoTopics) CreateTopic(context.Context, Topic) error { return errNoTopics }

// DeleteTopic fails.
func (NoTopics) DeleteTopic(context.Context, string) error { return errNoTopics }

// Leaders fails.
func (NoTopics) Leaders(context.Context, string) ([]int, error) { return nil, errNoTopics }

// Producer fails.
func (NoTopics) Producer(context.Context, ProducerOptions) (Producer, error) { return nil, errNoTopics }

// Consumer fails.
func (NoTopics) Consumer(context.Context, ConsumerOptions) (Consumer, error) { return nil, errNoTopics }

// KeyValueStore is a System that has buckets.
type KeyValueStore interface {
	// CreateBucket creates an empty bucket that keeps the latest value of each key, in one Raft group.
	CreateBucket(ctx context.Context, name string, replicas int) error
	DeleteBucket(ctx context.Context, name string) error
	// Bucket connects a new client to the node that leads the bucket.
	Bucket(ctx context.Context, name string) (Bucket, error)
}

// Bucket is a client of one bucket, and is safe for concurrent use. The revisions of a key grow with each put.
type Bucket interface {
	Put(ctx context.Context, key string, value []byte) (revision uint64, err error)
	// Get is linearizable unless About.Config says otherwise. A missing key is an error.
	Get(ctx context.Context, key string) (value []byte, revision uint64, err error)
	Close(ctx context.Context) error
}
