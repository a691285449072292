package engine

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/results"
	"github.com/trunkline/trunkline/bench/workload"
)

// fakeStore has one bucket, whose calls take 10 ms.
type fakeStore struct {
	*fake
	forgets bool // acknowledges a put of an existing key without storing it
	damages bool

	mu       sync.Mutex
	revision uint64
	entries  map[string]fakeEntry
}

type fakeEntry struct {
	value    []byte
	revision uint64
}

func (s *fakeStore) CreateBucket(context.Context, string, int) error {
	s.entries = map[string]fakeEntry{}
	return nil
}

func (s *fakeStore) DeleteBucket(context.Context, string) error            { s.entries = nil; return nil }
func (s *fakeStore) Bucket(context.Context, string) (driver.Bucket, error) { return s, nil }

func (s *fakeStore) Put(_ context.Context, key string, value []byte) (uint64, error) {
	time.Sleep(10 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revision++
	if _, exists := s.entries[key]; !exists || !s.forgets {
		s.entries[key] = fakeEntry{bytes.Clone(value), s.revision}
	}
	return s.revision, nil
}

func (s *fakeStore) Get(_ context.Context, key string) ([]byte, uint64, error) {
	time.Sleep(10 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	if s.damages {
		return e.value[:len(e.value)-1], e.revision, nil
	}
	return e.value, e.revision, nil
}

func TestKeyValueWorkloadsCheckWhatTheyRead(t *testing.T) {
	for name, c := range map[string]struct {
		op     workload.Operation
		store  *fakeStore
		reason string
	}{
		"puts":         {workload.Put, &fakeStore{}, ""},
		"gets":         {workload.Get, &fakeStore{}, ""},
		"lost puts":    {workload.Put, &fakeStore{forgets: true}, "were lost"},
		"damaged gets": {workload.Get, &fakeStore{damages: true}, "damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.store.fake = newFake()
				r, err := Run(t.Context(), c.store, small(func(w *workload.Workload) {
					w.Operation, w.KeyDistributor, w.PartitionsPerTopic, w.SubscriptionsPerTopic = c.op, workload.RandomNano, 1, 0
					w.Loop, w.ProducerRate, w.MaxInFlight = workload.Closed, 0, 5
				}), Options{pacer: newAlarm})
				require.NoError(t, err)
				require.Nil(t, c.store.entries, "the bucket is deleted")
				if c.reason != "" {
					require.Equal(t, results.Failed, r.Verdict)
					require.Contains(t, r.Reasons[0], c.reason)
					return
				}
				requireSound(t, r)
				require.InDelta(t, 1000, r.PublishRate, 30)
				require.GreaterOrEqual(t, r.Checked.Delivered, int64(10_000))
			})
		})
	}
}

// fakeFilters hands each message to the subscriber that route chooses for its key.
type fakeFilters struct {
	*fake
	route func(key string) string

	mu          sync.Mutex
	offset      int64
	subscribers map[string]func(*driver.Delivery)
}

func (f *fakeFilters) Producer(context.Context, driver.ProducerOptions) (driver.Producer, error) {
	return f, nil
}

func (f *fakeFilters) Consumer(_ context.Context, o driver.ConsumerOptions) (driver.Consumer, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.subscribers[string(o.Key)] = o.Deliver
	return f, nil
}

func (f *fakeFilters) Send(_ context.Context, m *driver.Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.offset++
	if deliver := f.subscribers[f.route(string(m.Key))]; deliver != nil {
		deliver(&driver.Delivery{Offset: f.offset, Payload: m.Payload})
	}
	m.Done(m, driver.Ack{Offset: f.offset})
}

func TestFilteredSubscribersGetTheirOwnKeyAndNoOther(t *testing.T) {
	for reason, instead := range map[string]string{"": "7", "filter does not match": "8", "deliveries were missing": "nobody"} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeFilters{fake: newFake(), subscribers: map[string]func(*driver.Delivery){}, route: func(key string) string {
				if key == "7" {
					return instead
				}
				return key
			}}
			r, err := Run(t.Context(), f, small(func(w *workload.Workload) {
				w.KeyFilters, w.PartitionsPerTopic, w.ConsumerPerSubscription = true, 1, 50
			}), Options{pacer: newAlarm})
			require.NoError(t, err)
			if reason != "" {
				require.Equal(t, results.Failed, r.Verdict)
				require.Contains(t, r.Reasons[0], reason)
				return
			}
			requireSound(t, r)
			require.Equal(t, r.Checked.Sent, r.Checked.Delivered)
		})
	}
}
