package replay

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"runtime/metrics"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/internal/xslices"
)

const roundTrip = 50 * time.Millisecond

// distant returns an archive whose store is one roundTrip away.
func distant(store objectstore.Store) *archive.Archive {
	return archive.New(&objectstoretest.Faulty{Store: store, Intercept: func(_ context.Context, _ objectstoretest.Call, do func() error) error {
		time.Sleep(roundTrip)
		return do()
	}}, nil)
}

// BenchmarkRestore restores four partitions from a distant store. Half of the data is in bases, and half in commands.
func BenchmarkRestore(b *testing.B) {
	for _, mib := range []int{256, 2560} {
		b.Run(fmt.Sprint(mib, "MiB"), func(b *testing.B) {
			s := archived(b, mib)
			b.SetBytes(int64(mib) << 20)
			var peak uint64
			heap, began := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}, processorTime()
			for b.Loop() {
				r, err := Open(Config{Archive: distant(s.store), Dir: b.TempDir(), Self: 1, OnProgress: func(Progress) {
					metrics.Read(heap)
					peak = max(peak, heap[0].Value.Uint64())
				}})
				require.NoError(b, err)
				require.NoError(b, r.Advance(b.Context(), s.seq(), one))
				_, err = r.Finish()
				require.NoError(b, err)
			}
			b.ReportMetric(float64(peak>>20), "peak-heap-MiB")
			b.ReportMetric((processorTime()-began).Seconds()/float64(b.N), "cpu-s/op")
		})
	}
}

func archived(b *testing.B, mib int) *source {
	store, err := objectstore.Open("file://" + b.TempDir())
	require.NoError(b, err)
	s := sourceOn(b, storefs.OS, b.TempDir(), store)
	shards := xslices.Map([]string{"a", "b", "c", "d"}, func(name string) *shard { return s.create(name, plain) })
	for cut := range mib / 4 {
		for _, sh := range shards {
			if s.publish(sh, 16, 64<<10); cut < mib/8 {
				sh.blocks = nil // the base replaces them
			} else if cut == mib/8 {
				s.base(sh)
			}
		}
		s.cut()
	}
	for _, sh := range shards {
		require.NoError(b, sh.partition.Close())
	}
	require.NoError(b, os.RemoveAll(s.dir))
	runtime.GC()
	runtime.GC() // this one empties the pools
	return s
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
