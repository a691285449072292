//go:build packages

package packages_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	loadTopic = "orders.live"
	loadPause = 20 * time.Millisecond
)

// load has an application for each protocol. Each publishes to one topic, and must receive the records of all.
type load struct {
	t              *testing.T
	stopPublishers func() // also waits for their last acknowledgements

	mu       sync.Mutex
	acked    map[string][]string        // by protocol
	received map[string]map[string]bool // by protocol
}

func newLoad(t *testing.T) *load {
	l := &load{t: t, acked: map[string][]string{}, received: map[string]map[string]bool{}}
	for protocol := range applications {
		l.received[protocol] = map[string]bool{}
	}
	return l
}

func (l *load) acknowledged(protocol, value string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked[protocol] = append(l.acked[protocol], value)
}

func (l *load) snapshot() map[string][]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.acked)
}

// start runs the applications until stop is called. A publish that fails also fails the test.
func (l *load) start(e endpoints) (stop func()) {
	ctx, stopConsumers := context.WithCancel(l.t.Context())
	publishing, stopPublishers := context.WithCancel(ctx)
	var publishers, consumers sync.WaitGroup
	l.stopPublishers = func() { stopPublishers(); publishers.Wait() }
	stop = func() { l.stopPublishers(); stopConsumers(); consumers.Wait() }
	l.t.Cleanup(stop)
	connected := map[string]application{}
	for protocol, connect := range applications {
		app := connect(ctx, l.t, e, func(value string) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.received[protocol][value] = true
		})
		connected[protocol] = app
		consumers.Go(func() {
			if err := app.consume(); ctx.Err() == nil {
				l.t.Errorf("the %s consumer ended: %v", protocol, err)
			}
		})
	}
	for protocol, app := range connected {
		publishers.Go(func() {
			for n := len(l.snapshot()[protocol]); wait.For(publishing, loadPause); n++ {
				value := fmt.Sprint(protocol, "-", n)
				if err := app.publish(value); ctx.Err() != nil || !assert.NoError(l.t, err, value) {
					return
				}
				l.acknowledged(protocol, value)
			}
		})
	}
	return stop
}

func (l *load) awaitProgress() {
	l.t.Helper()
	before := l.snapshot()
	for protocol := range applications {
		require.Eventually(l.t, func() bool { return len(l.snapshot()[protocol]) >= len(before[protocol])+50 },
			commandLimit, pollEvery, "%s publishes", protocol)
	}
}

// requireDelivered stops the publishers, and waits until every consumer has every acknowledged record.
func (l *load) requireDelivered() {
	l.stopPublishers()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		l.mu.Lock()
		defer l.mu.Unlock()
		for protocol, received := range l.received {
			for _, values := range l.acked {
				for _, value := range values {
					require.True(t, received[value], "the %s consumer has %d records, but not %s", protocol, len(received), value)
				}
			}
		}
	}, commandLimit, time.Second)
}

// requireStored requires that the topic has every acknowledged record exactly once, or at least once with QoS 1.
func (l *load) requireStored(lines string) {
	copies := map[string]int{}
	for value := range strings.FieldsSeq(lines) {
		copies[value]++
	}
	for protocol, values := range l.snapshot() {
		for _, value := range values {
			require.True(l.t, copies[value] == 1 || copies[value] > 1 && protocol == "mqtt", "%s is stored %d times", value, copies[value])
		}
		l.t.Logf("%s: %d records were acknowledged, stored and delivered over all protocols", protocol, len(values))
	}
}
