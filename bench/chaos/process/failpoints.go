package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/failpoints"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/xslices"
)

// blow is one rule that acts once, and what it is to end.
type blow struct {
	point, rule string
	lives       bool // a client's connection ends, not the process
	poke        bool // nothing of the load passes it: the fault itself opens streams
}

// strike makes its victims pass a point that acts once; blows take turns.
//
//	running --PUT the rule--> the point is passed --> process: gone, by itself, with a code; it is started again
//	                                              \-> connection: gone, the process goes on
type strike struct {
	*fault.Tally // counts how many victims were hit: under name, and by point
	name         string
	blows        []blow
	within       time.Duration // until a broker that must not go on has ended

	turn   int
	now    blow
	before map[int]int64  // acts of the victims until now
	deaths map[int]*death // of the victims that the blow is to end
}

func strikeKind(name string, blows ...blow) fault.Kind {
	return fault.Kind{Name: name, New: func(s *fault.Stage) fault.Fault {
		fault.UseFailpoints(s)
		return &strike{Tally: s.Tally(""), name: name, blows: blows, within: s.Slow(fault.DieWithin)}
	}}
}

var (
	// failedFsync makes one fsync fail: of the Raft log, of a segment and of a bulk file in turns.
	failedFsync = strikeKind("failed-fsync",
		blow{point: "fs.datasync", rule: "error:EIO,count=1,match=/wal-"},
		blow{point: "fs.sync", rule: "error:EIO,count=1,match=.log"},
		blow{point: "fs.datasync", rule: "error:EIO,count=1,match=.bulk"})
	// shortWrite makes a write to a segment or bulk file fail after half of its bytes, with EIO and ENOSPC in turns.
	shortWrite = strikeKind("short-write",
		blow{point: "fs.write", rule: "error:EIO,count=1,match=.log"},
		blow{point: "fs.write", rule: "error:ENOSPC,count=1,match=.log"},
		blow{point: "fs.write", rule: "error:ENOSPC,count=1,match=.bulk"})
	// panicFollower and panicLeader panic at each point that a follower or a leader passes, in turns.
	panicFollower = strikeKind("panic-follower", panics(replicaPoints...)...)
	panicLeader   = strikeKind("panic-leader", leaderBlows()...)
)

// replicaPoints are passed by every replica.
var replicaPoints = []string{
	"beforeJournalSync", "beforeApply", "afterApplyBeforeAck", "beforeSegWrite", "beforeSegSync", "beforeRoll", "afterRenameBeforeDirSync",
	"afterBulkBeforeRound",
}

func leaderBlows() []blow {
	blows := []blow{{point: "afterAcceptStream", rule: "panic,count=1", lives: true, poke: true}}
	for _, p := range []string{"beforeDecode", "beforeDispatch", "beforeAckWrite", "beforeDeliver"} {
		blows = append(blows, blow{point: p, rule: "panic,count=1", lives: true})
	}
	blows = append(blows, panics("beforePropose", "afterProposeBeforeCommit")...)
	return append(blows, panics(replicaPoints...)...)
}

func panics(points ...string) []blow {
	return xslices.Map(points, func(p string) blow { return blow{point: p, rule: "panic,count=1"} })
}

func (f *strike) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	f.now = f.blows[f.turn%len(f.blows)]
	f.turn++
	f.before, f.deaths = map[int]int64{}, map[int]*death{}
	for _, id := range victims {
		n, err := fault.FailpointHits(ctx, c, id, f.now.point)
		if err != nil {
			return err
		}
		f.before[id] = n
		if !f.now.lives {
			if f.deaths[id], err = expectDeath(c, id, f.within); err != nil {
				return err
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, hitLimit)
	defer cancel()
	set := fault.Each(victims, func(id int) error {
		b, err := c.Broker(id)
		if err != nil || b.PID == 0 {
			return err
		}
		return failpoints.Set(ctx, b.Admin, f.now.point+"="+f.now.rule)
	})
	poked := make(chan error, 1)
	poking, stop := context.WithCancel(ctx)
	go func() { poked <- f.poke(poking, c) }()
	err := fault.Each(victims, func(id int) error { return f.await(ctx, c, id) })
	stop()
	if perr := <-poked; err != nil { // a broker that ended at once could not answer: set counts only without the effect
		return errors.Join(err, set, perr)
	}
	return nil
}

// await waits until a victim was hit.
func (f *strike) await(ctx context.Context, c *localcluster.Cluster, id int) error {
	if d := f.deaths[id]; d != nil {
		return d.await(ctx, f.now.point)
	}
	_, err := passes(ctx, c, id, f.now.point, f.before[id])
	return err
}

// poke opens streams to all replicas until ctx ends, for a point that the load does not pass.
func (f *strike) poke(ctx context.Context, c *localcluster.Cluster) error {
	if !f.now.poke {
		return nil
	}
	cl, err := testbed.Connect(ctx, c.Context(), fault.Prefix+"poke")
	if err != nil {
		return err
	}
	for testbed.Sleep(ctx, hitPoll) == nil {
		_, _ = cl.Admin().DescribeTopic(ctx, fault.Topic) // it is what the blow ends
	}
	return cl.Close(context.WithoutCancel(ctx))
}

func (f *strike) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		var err error
		if d := f.deaths[id]; d != nil {
			err = d.prove(ctx, "failpoint "+f.now.point)
		} else if b, berr := c.Broker(id); berr == nil && b.PID == 0 {
			err = fmt.Errorf("broker %d ended of a panic at %s, which was to end a connection: see %s", id, f.now.point, c.Log(id))
		}
		if err != nil {
			return err
		}
		f.Count(f.name, 1)
		f.Count(f.name+" "+f.now.point, 1)
	}
	return nil
}

func (f *strike) Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if f.now.lives {
		return fault.SetFailpoints(ctx, c, victims, "")
	}
	return fault.Spawn(c, victims)
}
