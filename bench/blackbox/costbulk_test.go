package blackbox

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// BenchmarkBulk compares the rate of records of 1 KiB without and with what makes bulk cheaper: writing them once, and compression that decides by
// itself. Text is 30 % random, about as JSON and call records are.
func BenchmarkBulk(b *testing.B) {
	twice, once := up(b, 3, map[string]string{"raft.bulk_bytes": "1GiB"}), up(b, 3, nil)
	twice.costTopic(b, "calls")
	once.costTopic(b, "calls")
	random, text := values(1024), values(307)
	b.Run("once", func(b *testing.B) {
		paired(b, "records/s", 30, twice.bulkRate(b, client.NoCompression, random), once.bulkRate(b, client.NoCompression, random))
	})
	b.Run("compression/random", func(b *testing.B) {
		paired(b, "records/s", 60, once.bulkRate(b, client.NoCompression, random), once.bulkRate(b, client.AutoCompression, random))
	})
	b.Run("both/text", func(b *testing.B) {
		paired(b, "records/s", 30, twice.bulkRate(b, client.NoCompression, text), once.bulkRate(b, client.AutoCompression, text))
	})
}

// values returns more values of 1 KiB than a batch holds. Each begins with so many random bytes.
func values(random int) [][]byte {
	all := make([][]byte, 4096)
	for i := range all {
		all[i] = make([]byte, 1024)
		_, _ = rand.Read(all[i][:random]) // it never fails
	}
	return all
}

// bulkRate returns a function that publishes 25 000 records as fast as it can, and tells how many a second.
func (e *env) bulkRate(b *testing.B, compression client.Compression, values [][]byte) func() float64 {
	p, err := e.client.Producer(deadline(b, soon), "calls", client.WithCompression(compression))
	require.NoError(b, err)
	return func() float64 {
		const records = 25_000
		ctx, began := deadline(b, time.Minute), time.Now()
		for i := range records {
			if err := p.Send(ctx, client.Record{Value: values[i%len(values)]}, nil); err != nil {
				b.Fatal(err)
			}
		}
		require.NoError(b, p.Flush(ctx))
		return records / time.Since(began).Seconds()
	}
}
