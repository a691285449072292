package publisher_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const flushTimeout = 250 * time.Millisecond

// partition stores the records of one publisher. Each of its calls, and each renewal of leases, takes the time commit.
type partition struct {
	commit time.Duration

	mu     sync.Mutex // guards the following
	epoch  protocol.ProducerEpoch
	values []string
	fences int
}

func (p *partition) Open(_ context.Context, _ protocol.TopicPartition, _ protocol.ProducerID, epoch protocol.ProducerEpoch) (protocol.Sequence, error) {
	time.Sleep(p.commit)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.epoch = max(p.epoch, epoch)
	return protocol.Sequence(len(p.values)), nil
}

func (p *partition) Append(_ context.Context, _ protocol.TopicPartition, b []byte) error {
	time.Sleep(p.commit)
	records, err := batch.Records(b, batch.ReadOptions{})
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if records.Header().ProducerEpoch < p.epoch {
		return protocol.ErrProducerFenced
	}
	for r, ok := records.Next(); ok; r, ok = records.Next() {
		p.values = append(p.values, string(r.Value))
	}
	return records.Err()
}

// fence ends the publisher's epoch, as the successor of a connection that was not flushed does.
func (p *partition) fence(pub *publisher.Publisher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.epoch = max(p.epoch, pub.Current().Epoch+1)
	p.fences++
}

func (p *partition) newPublisher(t *testing.T) *publisher.Publisher {
	pub := publisher.New(publisher.Config{
		Appender: p, MaxBatchBytes: 1 << 20, Now: time.Now, OnAppend: func(int, int, time.Duration) {},
		Renew: func([]*publisher.Lease) { time.Sleep(p.commit) },
	})
	t.Cleanup(pub.Close)
	return pub
}

func publish(t *testing.T, pub *publisher.Publisher, lease *publisher.Lease, value string) <-chan error {
	done, r := make(chan error, 1), batch.Record{Value: []byte(value)}
	require.NoError(t, pub.Publish(t.Context(), lease, protocol.TopicPartition{}, r, publisher.Weight(&r), nil, func(err error) { done <- err }))
	return done
}

// A few fences from elsewhere delay a batch, and its clients begin to give up. They must not keep it from being appended.
func TestConnectionsThatEndDuringRetriesNeedNoFences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, interval, outsideFences = 500, 10 * time.Millisecond, 50
		p := &partition{commit: 20 * time.Millisecond}
		pub := p.newPublisher(t)
		publish(t, pub, new(publisher.Lease), "first") // the other records share the next batch
		synctest.Wait()
		leases, results := make([]publisher.Lease, clients), make([]<-chan error, clients)
		for i := range leases {
			results[i] = publish(t, pub, &leases[i], strconv.Itoa(i))
		}
		time.Sleep(3*p.commit + time.Millisecond) // the first batch takes an open, a renewal and an append

		var closing sync.WaitGroup
		for i := range leases {
			if i < outsideFences {
				p.fence(pub)
			}
			closing.Go(func() {
				if !leases[i].Close(t.Context(), flushTimeout) {
					p.fence(pub)
				}
			})
			time.Sleep(interval)
		}
		closing.Wait()

		confirmed := []string{"first"}
		for i, result := range results {
			if <-result == nil {
				confirmed = append(confirmed, strconv.Itoa(i))
			}
		}
		assert.Equal(t, outsideFences, p.fences)
		assert.Greater(t, len(confirmed), clients-2*outsideFences)
		assert.Equal(t, confirmed, p.values)
	})
}

func TestALeaseIsNotFlushedWhileItsAttemptIsUnresolved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &partition{commit: 4 * flushTimeout}
		pub, lease := p.newPublisher(t), new(publisher.Lease)
		lease.Confirm(pub.Current().Epoch)
		result := publish(t, pub, lease, "late")
		time.Sleep(p.commit + time.Millisecond)
		require.False(t, lease.Close(t.Context(), flushTimeout), "the append is under way")

		p.fence(pub)
		time.Sleep(p.commit)
		require.False(t, lease.Close(t.Context(), flushTimeout), "the new epoch has not told the outcome yet")
		require.True(t, lease.Close(t.Context(), p.commit))
		require.Error(t, <-result)
		require.Empty(t, p.values)
	})
}
