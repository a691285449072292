package stream_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/client/stream"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestTransformCommitsManyRecordsAtOnce(t *testing.T) {
	simulate(t, func(r *rig) {
		r.send(slices.Repeat([]client.Record{event("a", 0, "text")}, 2500)...)
		var commits atomic.Int32
		r.fault.Store(new(func(*wire.CommitTransaction) (f fakebroker.Fault) {
			commits.Add(1)
			return f
		}))
		r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
			return stream.Transform(ctx, c, cfg, func(_ context.Context, e stream.Event[[]byte], out *stream.Output) error {
				out.Publish("out", client.Record{Value: e.Value})
				clear(e.Value)
				return nil
			})
		})
		r.expect(slices.Repeat([]string{"text"}, 2500)...)
		require.Less(r, commits.Load(), int32(20))
	})
}

func TestStateIsRestored(t *testing.T) {
	simulate(t, func(r *rig) {
		stop := r.start(totals)
		r.send(event("a/b", 0, "1"), event("", 0, "5"), event("c", 0, "2"))
		r.expect("a/b=1", "=5", "c=2")
		r.send(event("c", 0, "-2"))
		r.expect("a/b=1", "=5", "c=2", "c=0")
		require.Equal(r, 2, r.stateKeys())
		require.NoError(r, stop())
		require.NoError(r, r.fc.Compact(r.cfg.StateTopic()))

		stop = r.start(totals)
		r.send(event("a/b", 0, "1"), event("", 0, "1"), event("c", 0, "1"))
		r.expect("a/b=1", "=5", "c=2", "c=0", "a/b=2", "=6", "c=1")
		require.NoError(r, stop())
		require.ErrorContains(r, sums(stream.Windows[int, int]{Size: time.Second})(r.Context(), r.c, r.cfg), "with state per key")
	})
}

func TestTypesWithoutExportedFieldsAreRefused(t *testing.T) {
	type hidden struct{ _ int }
	require.ErrorContains(t, stream.Transform[*hidden](t.Context(), nil, stream.Config{}, nil), "no exported fields")
	require.ErrorContains(t, stream.Stateful[int, hidden](t.Context(), nil, stream.Config{}, nil), "no exported fields")
	require.ErrorIs(t, stream.Stateful[struct{}, time.Time](t.Context(), nil, stream.Config{}, nil), client.ErrInvalidName)
}

func TestBadRecordsAreSkippedWithoutEffect(t *testing.T) {
	simulate(t, func(r *rig) {
		r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
			return stream.Stateful(ctx, c, cfg, func(ctx context.Context, e stream.Event[int], total *int, out *stream.Output) (*int, error) {
				total, _ = addUp(ctx, e, total, out)
				switch e.Value {
				case 13:
					return total, stream.Skip(errors.New("unlucky"))
				case 9:
					for range 9 {
						out.Publish("out", client.Record{Value: make([]byte, 1e6)})
					}
				}
				return total, nil
			})
		})
		long := strings.Repeat("k", protocol.MaxKeyBytes)
		r.send(event("a", 0, "1"), event("a", 0, "{"), event("a", 0, "13"), event("a", 0, "9"), event(long, 0, "1"), event("a", 0, "1"))
		r.expect("a=1", "a=2")
		require.Regexp(r, "^1: the record cannot be decoded.*\n2: unlucky\n3: too large.*\n4: too large.*$", strings.Join(r.values("skipped"), "\n"))
	})
}

func TestFailureStopsBeforeItsRecord(t *testing.T) {
	simulate(t, func(r *rig) {
		r.send(event("a", 0, "1"), event("a", 0, "2"), event("a", 0, "3"))
		err := stream.Stateful(r.Context(), r.c, r.cfg, func(ctx context.Context, e stream.Event[int], total *int, out *stream.Output) (*int, error) {
			if total, _ = addUp(ctx, e, total, out); e.Value == 2 {
				return total, client.ErrPartitionLost // not to be mistaken for the processor's own
			}
			return total, nil
		})
		require.ErrorIs(r, err, client.ErrPartitionLost)
		require.ErrorContains(r, err, "partition 0: offset 1")
		r.expect("a=1")
		r.start(totals)
		r.expect("a=1", "a=3", "a=6")
	})
}

func TestRefusedOutputStopsTheProcessor(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.DeleteTopic("out")
		r.send(event("a", 0, "1"))
		require.ErrorIs(r, totals(r.Context(), r.c, r.cfg), client.ErrTopicNotFound)
	})
}

func TestSlowFunctionHoldsUpOnlyItsPartition(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 2)
		release := make(chan struct{})
		defer close(release)
		stop := r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
			return stream.Stateful(ctx, c, cfg, func(ctx context.Context, e stream.Event[int], total *int, out *stream.Output) (*int, error) {
				if e.Message.Partition == 0 {
					<-release
				} else {
					time.Sleep(2 * time.Second)
				}
				return addUp(ctx, e, total, out)
			})
		})
		r.send(on(0, "a"), on(1, "b"), on(1, "b"), on(1, "b"))
		r.expect("b=1", "b=2")
		require.ErrorIs(r, stop(), client.ErrHandlerHangs)
		r.expect("b=1", "b=2")
	})
}

func on(partition int, key string) client.Record {
	return client.Record{Key: []byte(key), Value: []byte("1"), Partition: client.OnPartition(partition)}
}

func TestUnknownOutcomeIsLookedUp(t *testing.T) {
	for name, action := range map[string]fakebroker.Action{"committed": fakebroker.LoseAck, "lost": fakebroker.Swallow} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(r *rig) {
				var attempts atomic.Int32
				r.fault.Store(new(func(tx *wire.CommitTransaction) (f fakebroker.Fault) {
					if acknowledges(tx) {
						f = map[int32]fakebroker.Fault{1: {Action: action}, 2: forbidden}[attempts.Add(1)]
					}
					return f
				}))
				stop := r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
					return stream.Stateful(ctx, c, cfg, func(ctx context.Context, e stream.Event[int], total *int, out *stream.Output) (*int, error) {
						if total != nil && *total != int(e.Message.Offset) {
							return nil, errors.New("the state already includes the record")
						}
						return addUp(ctx, e, total, out)
					})
				})
				r.send(event("a", 0, "1"), event("a", 0, "1"))
				r.expect("a=1", "a=2")
				r.send(event("a", 0, "1"))
				r.expect("a=1", "a=2", "a=3")
				require.NoError(r, stop())
			})
		})
	}
}

// A transaction that only closes windows acknowledges nothing, so the subscription cannot refuse it.
func TestPreviousOwnerIsFenced(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Batch = 1
		program, arrive := sums(stream.Windows[int, int]{Size: 10 * time.Second}), make(chan struct{})
		var delayed atomic.Bool
		r.fault.Store(new(func(tx *wire.CommitTransaction) (f fakebroker.Fault) {
			if len(tx.Parts) > 1 && !acknowledges(tx) && !delayed.Swap(true) {
				<-arrive
			}
			return f
		}))
		stop := r.start(program)
		r.send(event("a", 0, "1"), event("a", 10, "2"))
		r.expect()
		require.True(r, delayed.Load())
		require.NoError(r, stop())
		r.start(program)
		r.expect("a@0=1")
		close(arrive)
		r.expect("a@0=1")
	})
}

func TestFencedOwnerReloads(t *testing.T) {
	simulate(t, func(r *rig) {
		r.start(totals)
		r.send(event("a", 0, "1"))
		r.expect("a=1")
		b, err := r.c.Bucket(r.Context(), r.cfg.StateTopic())
		require.NoError(r, err)
		for key, value := range map[string]string{"0/owner/0": "another", "0/state/0/a": "10"} {
			_, err = b.Put(r.Context(), key, []byte(value))
			require.NoError(r, err)
		}
		r.send(event("a", 0, "1"))
		r.expect("a=1", "a=11")
	})
}

func TestTotalsAreExactThroughRebalancesAndNewPartitions(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 2)
		r.cfg.IgnoreMismatch = true // the producer chooses the partitions, so no key moves
		stops, counts := []func() error{r.start(totals)}, map[int]int{}
		var want []string
		for round := range 6 {
			partitions := 2
			if round >= 3 {
				partitions = 5
			}
			if round == 3 {
				r.fc.AddPartitions("in", partitions)
				r.c = r.connect()
			}
			var records []client.Record
			for i := range 20 * partitions {
				p := i % partitions
				counts[p]++
				records, want = append(records, on(p, "k")), append(want, fmt.Sprint("k=", counts[p]))
			}
			r.send(records...)
			switch round % 3 {
			case 0:
				stops = append(stops, r.start(totals))
			case 1:
				r.fc.DropConns(protocol.BrokerID(1 + round/3%3))
			case 2:
				require.NoError(r, stops[0]())
				stops = stops[1:]
			}
			time.Sleep(time.Duration(round%4) * time.Second)
		}
		time.Sleep(10 * time.Second)
		require.Equal(r, slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(r.values("out"))))
	})
}

func TestLostWorkIsRepeatedAfterARestore(t *testing.T) {
	simulate(t, func(r *rig) {
		stop := r.start(totals)
		r.send(event("a", 0, "1"))
		r.expect("a=1")
		require.NoError(r, stop())
		r.send(event("a", 0, "2"))
		backup := r.fc.Backup()
		stop = r.start(totals)
		r.send(event("a", 0, "100"))
		r.expect("a=1", "a=3", "a=103")

		require.NoError(r, r.fc.Restore(backup))
		r.send(event("a", 0, "4"))
		r.expect("a=1", "a=3", "a=7")
		require.NoError(r, stop())
	})
}

// In a recovered cluster, an import raises the offsets of records.
func TestStateFindsItsInputAboveAGap(t *testing.T) {
	simulate(t, func(r *rig) {
		stop := r.start(totals)
		r.send(event("a", 0, "1"))
		r.expect("a=1")
		require.NoError(r, stop())
		dir := r.TempDir()
		_, err := archive.Export(r.Context(), r.c, r.cfg.Input, dir, archive.ExportOptions{})
		require.NoError(r, err)
		require.NoError(r, r.c.Admin().DeleteTopic(r.Context(), r.cfg.Input))
		require.NoError(r, r.fc.Restore(r.fc.Backup()))
		_, err = archive.Import(r.Context(), r.c, dir, archive.ImportOptions{Subscriptions: true})
		require.NoError(r, err)
		stop = r.start(totals)
		r.send(event("a", 0, "2"))
		r.expect("a=1", "a=3")
		require.NoError(r, stop())
	})
}

// The recovery of a lost majority may take only the state topic back.
func TestStateThatIsBehindItsOwnerIsAMismatch(t *testing.T) {
	simulate(t, func(r *rig) {
		stop := r.start(totals)
		r.send(event("a", 0, "1"))
		r.expect("a=1")
		earlier := r.fc.Log(r.cfg.StateTopic(), 0)
		r.send(event("a", 0, "2"))
		r.expect("a=1", "a=3")
		b, err := r.c.Bucket(r.Context(), r.cfg.StateTopic())
		require.NoError(r, err)
		for _, e := range earlier {
			if strings.HasPrefix(e.Key, "0/") {
				_, err = b.Put(r.Context(), e.Key, []byte(e.Value))
				require.NoError(r, err)
			}
		}
		r.send(event("a", 0, "4"))
		r.expect("a=1", "a=3")
		require.ErrorIs(r, stop(), stream.ErrMismatch)
	})
}
