package network

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/proxy"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	slowLinkRate = 10_000_000 / 8 // bytes a second
	// slowLinkPace leaves most of the link to what its broker lacks.
	slowLinkPace     = 300
	slowLinkPatience = 4 * time.Minute
	// The broker lacks 20 MiB of one partition, which the leader may send it in one message. The link needs 17 s for that, and each kill of the
	// other two may begin it anew; slowLinkLimit is how long the broker may take, times Stage.Slack. Below slowLinkCompact the Raft log holds it all, so that no snapshot is sent in its place.
	slowLinkRecords = 1280
	slowLinkRecord  = 16 << 10
	slowLinkLimit   = 60 * time.Second
	slowLinkCompact = "64MiB"
	// slowLinkDowntime also leaves the broker behind on every other partition, by too little for a large message.
	slowLinkDowntime = 15 * time.Second
)

// slowLink lets a broker come back behind a narrow link, and kills the others meanwhile.
//
//	link limited, SIGKILL -> others store records -> start -> each other one: SIGKILL, start -> it has all -> link free
//
// Counts, each behind its name: kills (of others), caught_up_ms (the longest), and those of the fronts.
type slowLink struct {
	*fronted
	stage *fault.Stage
}

var slowLinkKind = fault.Kind{
	Name: "slow-link", Traits: fault.Proxies, Config: map[string]string{"raft.compact_bytes": slowLinkCompact},
	New: func(s *fault.Stage) fault.Fault {
		return &slowLink{newFronted(s, "slow-link", "tcp_to_target_paced", narrow), s}
	},
}

func narrow(f *fronted, victims []int) error {
	return fault.Each(victims, func(id int) error { return f.tcp[id].Set(proxy.TCPSettings{BytesPerSecond: slowLinkRate}) })
}

func (s *slowLink) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if err := s.fronted.Inject(ctx, c, victims); err != nil {
		return err
	}
	admin, err := testbed.Connect(ctx, c.Context(), fault.Prefix+s.Name)
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close(context.WithoutCancel(ctx)) }() // all that it published is answered
	lacks := &payload.Topic{Name: fmt.Sprintf("slow-link-%d", s.times), Partitions: 1, Replicas: s.stage.Replicas, Records: 1, Size: slowLinkRecord}
	if err := leaveBehind(ctx, c, admin, lacks, victims); err != nil {
		return err
	}
	begun := time.Now()
	for _, id := range others(victims, len(c.Brokers())) {
		if err := errors.Join(c.Kill(ctx, id), c.Start(ctx, id)); err != nil {
			return err
		}
		s.Count("kills", 1)
	}
	if err := s.catchUp(ctx, admin, lacks, victims); err != nil {
		return err
	}
	s.Most("caught_up_ms", time.Since(begun).Milliseconds())
	return admin.Admin().DeleteTopic(ctx, lacks.Name)
}

// leaveBehind kills the victims when they hold the first record of a topic, stores all the others and starts them.
func leaveBehind(ctx context.Context, c *localcluster.Cluster, admin *client.Client, lacks *payload.Topic, victims []int) error {
	if err := lacks.Fill(ctx, admin); err != nil {
		return err
	}
	if err := fault.Await(ctx, func() error { return lacks.Equal(ctx, admin) }); err != nil {
		return err
	}
	if err := fault.KillAll(ctx, c, victims); err != nil {
		return err
	}
	if err := lacks.Publish(ctx, admin, 1, slowLinkRecords); err != nil {
		return err
	}
	lacks.Records = slowLinkRecords
	if err := testbed.Sleep(ctx, slowLinkDowntime); err != nil {
		return err
	}
	return fault.Spawn(c, victims)
}

// catchUp waits until every replica has all records, and reads them back. It not being so in time is a violation.
func (s *slowLink) catchUp(ctx context.Context, admin *client.Client, lacks *payload.Topic, victims []int) error {
	limited, cancel := context.WithTimeout(ctx, s.stage.Slow(slowLinkLimit))
	defer cancel()
	err := fault.Await(limited, func() error { return lacks.Equal(limited, admin) })
	if err == nil {
		err = lacks.Read(limited, admin)
	}
	if err != nil && ctx.Err() == nil {
		s.Violation("broker %v does not catch up: %v", victims, err)
	}
	return err
}
