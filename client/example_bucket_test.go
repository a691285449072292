package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/trunkline/trunkline/client"
)

// settingsBucket opens a bucket for the examples.
func settingsBucket(ctx context.Context) (b *client.Bucket, stop func()) {
	c, stop := cluster(ctx, "calls", 1)
	if _, err := c.Admin().EnsureBucket(ctx, "settings", client.BucketSpec{}); err != nil {
		log.Fatal(err)
	}
	b, err := c.Bucket(ctx, "settings")
	if err != nil {
		log.Fatal(err)
	}
	return b, stop
}

// An update succeeds only if nobody has written the key since the given revision.
func ExampleBucket_Update() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	b, stop := settingsBucket(ctx)
	defer stop()

	revision, err := b.Create(ctx, "mode", []byte("day"))
	if err != nil {
		log.Fatal(err)
	}
	for _, mode := range []string{"night", "holiday"} {
		_, err := b.Update(ctx, "mode", []byte(mode), revision)
		fmt.Println(mode, "conflicts:", errors.Is(err, client.ErrRevisionMismatch))
	}
	// Output:
	// night conflicts: false
	// holiday conflicts: true
}

// A write through a lock cannot overwrite the value of a later holder, however late it arrives.
func ExampleLock_Put() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	b, stop := settingsBucket(ctx)
	defer stop()

	l, err := b.Lock(ctx, "locks/mode")
	if err != nil {
		log.Fatal(err)
	}
	if err := l.Put(ctx, b, "mode", []byte("day")); err != nil {
		log.Fatal(err)
	}
	if err := b.Delete(ctx, "locks/mode"); err != nil { // an operator breaks the lock
		log.Fatal(err)
	}
	err = l.Put(ctx, b, "mode", []byte("night"))
	fmt.Println("lock lost:", errors.Is(err, client.ErrLockLost))
	// Output: lock lost: true
}

// Every instance of a service campaigns, and one at a time leads.
func ExampleElection_Campaign() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	b, stop := settingsBucket(ctx)
	defer stop()

	election := b.Election("scheduler")
	leadership, err := election.Campaign(ctx, []byte("instance-1"))
	if err != nil {
		log.Fatal(err)
	}
	leader, err := election.Leader(leadership.Context()) // this context ends with the leadership
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s leads\n", leader.Value)
	if err := leadership.Resign(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: instance-1 leads
}
