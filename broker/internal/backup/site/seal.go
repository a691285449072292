package site

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// sealParallelism bounds the partitions whose seals a broker changes at once.
	sealParallelism = 256
	// strayPoll is how often a broker looks for seals that were committed after their switch was called off.
	strayPoll = 5 * time.Second
)

// requestPrefix distinguishes the requests of this package from the others between brokers.
var requestPrefix = []byte{8: 's'}

// request has one of its fields set. The answer lists the shards that the broker has sealed.
type request struct {
	// SealAt asks a broker to seal the partitions that it leads, provided that the metadata still has this version.
	SealAt uint64            `json:"seal_at,omitempty"`
	Fence  *archive.Timeline `json:"fence,omitempty"`
	// AsleepAt asks for the shards that sleep there until the seal of this version is lifted. It needs level 10.
	AsleepAt uint64 `json:"asleep_at,omitempty"`
}

// IsRequest reports whether a request of another broker is for [Active.Answer].
func IsRequest(raw []byte) bool { return bytes.HasPrefix(raw, requestPrefix) }

// Answer answers another broker.
func (a *Active) Answer(ctx context.Context, raw []byte) []byte {
	var r request
	if json.Unmarshal(raw[len(requestPrefix):], &r) != nil {
		return nil
	}
	var shards []uint64
	switch {
	case r.AsleepAt != 0:
		if im := a.cfg.Meta.Image(); im.Version == r.AsleepAt && im.Timeline.SealedFor != "" {
			shards = a.cfg.Asleep()
		}
	case r.Fence == nil:
		shards = a.sealLed(ctx, r.SealAt)
	case Fences(r.Fence, a.cfg.Dir.Identity()):
		a.cfg.Stop(a.fence(r.Fence.Site))
	}
	answer, _ := json.Marshal(shards) // Numbers always encode.
	return answer
}

func (a *Active) ask(ctx context.Context, to protocol.BrokerID, r request) (shards []uint64, _ error) {
	raw, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	if raw = slices.Concat(requestPrefix, raw); to == a.cfg.Self.Broker {
		raw = a.Answer(ctx, raw)
	} else if raw, err = a.cfg.Ask(ctx, to, raw); err != nil {
		return nil, err
	}
	err = json.Unmarshal(raw, &shards)
	return shards, err
}

// completeSeal says that no partition can commit anything while the metadata has a version.
type completeSeal struct {
	version uint64
	asleep  []uint64 // see archive.Cut.Asleep
	answers int      // how many brokers have answered
}

func (s *completeSeal) isAt(im *meta.Image) bool { return s != nil && s.version == im.Version }

// sealAll asks all brokers to seal, and returns an error unless their answers cover every partition of an image.
// A partition needs no seal if a majority of its voters sleeps, because it can commit nothing.
func (a *Active) sealAll(ctx context.Context, im *meta.Image) (*completeSeal, error) {
	open, sealed := map[uint64]*unsealed{}, &completeSeal{version: im.Version}
	for _, t := range im.Topics() {
		for i, p := range t.Partitions {
			open[p.Shard] = &unsealed{topic: t.Name, number: i, placement: &t.Partitions[i]}
		}
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, b := range xslices.Filter(im.Brokers(), func(b meta.Broker) bool { return a.cfg.Alive(b.ID) }) {
		wg.Go(func() {
			shards, err := a.ask(ctx, b.ID, request{SealAt: im.Version}) // Without an answer, its partitions stay open.
			var asleep []uint64
			if err == nil && im.Level >= meta.LevelRelease05 {
				asleep, _ = a.ask(ctx, b.ID, request{AsleepAt: im.Version})
			}
			mu.Lock()
			defer mu.Unlock()
			for _, shard := range asleep {
				if p := open[shard]; p != nil && p.sleepsOn(b.ID) {
					sealed.asleep = append(sealed.asleep, shard)
					delete(open, shard)
				}
			}
			if err == nil {
				sealed.answers++
			}
			for _, shard := range shards {
				delete(open, shard)
			}
		})
	}
	if wg.Wait(); len(open) > 0 {
		first := open[slices.Min(slices.Collect(maps.Keys(open)))]
		return nil, fmt.Errorf("no leader has sealed partition %s/%d", first.topic, first.number)
	}
	slices.Sort(sealed.asleep)
	return sealed, nil
}

// unsealed is a partition that may still commit.
type unsealed struct {
	topic     string
	number    int
	placement *meta.Partition
	asleep    []protocol.BrokerID
}

// sleepsOn records a sleeping replica, and reports whether a majority sleeps now.
func (u *unsealed) sleepsOn(b protocol.BrokerID) bool {
	u.asleep = append(u.asleep, b)
	return u.placement.Move == nil && u.placement.HasMajority(func(r meta.Replica) bool { return slices.Contains(u.asleep, r.Broker) })
}

// withCurrentMetadata calls f while it holds a.sealing. It does nothing if that takes too long.
func (a *Active) withCurrentMetadata(ctx context.Context, f func(context.Context, *meta.Image)) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	select {
	case a.sealing <- struct{}{}:
		defer func() { <-a.sealing }()
	case <-ctx.Done():
		return
	}
	if a.cfg.Meta.Sync(ctx) == nil {
		f(ctx, a.cfg.Meta.Image())
	}
}

func (a *Active) sealLed(ctx context.Context, version uint64) (shards []uint64) {
	a.withCurrentMetadata(ctx, func(ctx context.Context, im *meta.Image) {
		if im.Version == version && im.Timeline.SealedFor != "" {
			shards = setSealed(ctx, a.cfg.Partitions(), true)
			a.cfg.Gate.sealed.Store(true) // Reads must end too, because the other site may soon change the data.
		}
	})
	return shards
}

// setSealed changes those of some partitions that this broker leads, and returns the shards that are now as wanted.
func setSealed(ctx context.Context, partitions []*partition.Partition, sealed bool) []uint64 {
	shards := make([]uint64, len(partitions))
	var group errgroup.Group
	group.SetLimit(sealParallelism)
	for i, p := range partitions {
		group.Go(func() error {
			// Without the barrier, a new or deposed leader could vouch for the seal of an earlier switch.
			if p.SetSealed(ctx, sealed) == nil && p.Barrier(ctx) == nil && p.FSM().Sealed() == sealed {
				shards[i] = p.Shard()
			}
			return nil
		})
	}
	_ = group.Wait() // No task fails.
	return slices.DeleteFunc(shards, func(shard uint64) bool { return shard == 0 })
}

// followMetadata stores the ID of the timeline, and lifts the seals that the metadata no longer calls for.
func (a *Active) followMetadata(ctx context.Context) {
	for started := time.Now(); ctx.Err() == nil; {
		changed, pause := a.cfg.Meta.Changed(), wait.Aligned(strayPoll)
		t := a.cfg.Meta.Image().Timeline
		if err := a.cfg.rememberTimeline(t.ID); err != nil {
			a.cfg.Stop(err)
			return
		}
		if t.SealedFor == "" && a.unseal(ctx) || time.Since(started) < strayPoll { // Replicas may be replaying a seal.
			pause = 4 * switchPoll
		}
		if !wait.For(ctx, switchPoll) { // This bounds the cost of frequent changes.
			return
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// unseal reports whether anything on this broker was sealed.
func (a *Active) unseal(ctx context.Context) bool {
	sealed := xslices.Filter(a.cfg.Partitions(), func(p *partition.Partition) bool { return p.FSM().Sealed() })
	if len(sealed) == 0 && !a.cfg.Gate.sealed.Load() && len(a.sealing) == 0 {
		return false
	}
	a.withCurrentMetadata(ctx, func(ctx context.Context, im *meta.Image) {
		if im.Timeline.SealedFor == "" {
			a.cfg.Gate.sealed.Store(false)
			setSealed(ctx, sealed, false)
		}
	})
	return true
}
