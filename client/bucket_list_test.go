package client_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// putPages writes three keys whose values take a page each.
func putPages(t *testing.T, b *client.Bucket) {
	for i := range 3 {
		mustPut(t, b, fmt.Sprint("k", i), strings.Repeat("v", 300<<10))
	}
}

func TestEntriesFailOnlyIfALostSnapshotDiffers(t *testing.T) {
	for name, lose := range map[string]func(*fakebroker.Cluster){
		"failover": func(fc *fakebroker.Cluster) { fc.Move("b", 0, fc.Leader("b", 0)%3+1, true) },
		"idle":     func(*fakebroker.Cluster) { time.Sleep(6 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				fc := startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{})
				b := bucketB(t, fc)
				putPages(t, b)
				var errs []error
				for _, err := range b.Entries(t.Context(), "") {
					if errs = append(errs, err); len(errs) == 2 {
						mustPut(t, b, "k2", "new")
					}
					lose(fc)
				}
				require.Len(t, errs, 3)
				require.NoError(t, errs[1])
				require.ErrorIs(t, errs[2], client.ErrSnapshotLost)
			})
		})
	}
}

func TestListingThatEndsEarlyReleasesItsSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		requests := make(chan wire.KeyRequest, 10)
		b := bucketB(t, startWithBucket(t, fakebroker.Config{KeyRequest: func(_ protocol.BrokerID, r *wire.KeyRequest) bool {
			requests <- *r
			return true
		}}, 1, wire.TopicConfig{}))
		putPages(t, b)
		for range b.Entries(within(t), "") {
			break
		}
		time.Sleep(time.Second)
		require.Len(t, requests, 2)
		first, last := <-requests, <-requests
		require.True(t, last.Release)
		require.Equal(t, first.Snapshot, last.Snapshot)
	})
}
