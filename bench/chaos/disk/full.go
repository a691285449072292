package disk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/observe"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	// ballast is the file that fills a disk.
	ballast = ".chaos-ballast"
	// leadsNothingIn is what a broker short of disk may need, beyond the time that the fault lasts, to lead nothing: an election can give it
	// leaderships at any moment, and it hands them over again. stopsIn is what one at its floor may need to stop: it looks once a second, and
	// hands over for two. Both times Stage.Slack.
	leadsNothingIn = time.Second
	stopsIn        = 5 * time.Second
	// diskFloor is what brokers stop below, bytes: a quarter of the reserve.
	diskFloor = fault.DiskReserve / 4
	// roomSeenIn bounds how long a broker may need to see that its disk has room again, a start included.
	roomSeenIn = 20 * time.Second
	diskPoll   = 2 * time.Millisecond
	// refills is how often a disk is filled again that has room above what it was to be short of, because the broker deleted what it had
	// compacted.
	refills = 3
)

// diskFull fills the victims' disks until so much is free. Below limits.disk_reserve a broker must lead nothing any more. As a
// follower it goes on writing; it may stop when it comes to the floor, and must say so. Filled to below the floor it must stop.
//
// Counts: short_of_disk (times that a broker led nothing, or had stopped), disk_full_stops (times that it had stopped).
type diskFull struct {
	*Rack
	*fault.Tally
	leave  int64 // bytes
	short  int64 // bytes, above leave: what the victim is to be short of
	within time.Duration
	topics []client.Topic
}

var (
	fullToReserve = fullKind("diskfull", fault.DiskReserve*3/4, fault.DiskReserve, leadsNothingIn)
	fullToFloor   = fullKind("diskfloor", fault.DiskReserve/5, diskFloor, stopsIn)
)

func fullKind(name string, leave, short int64, within time.Duration) fault.Kind {
	return fault.Kind{Name: name, Traits: fault.Disks, New: func(s *fault.Stage) fault.Fault {
		return &diskFull{Rack: RackOf(s), Tally: s.Zeroed("short_of_disk", "disk_full_stops"), leave: leave, short: short, within: s.Slow(within)}
	}}
}

func (f *diskFull) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	var err error
	if f.topics, err = fault.Topics(ctx, c); err != nil {
		return err
	}
	return fault.Each(victims, func(id int) error { return fill(f.disks[id].dir, f.leave) })
}

// fill takes space of the file system of dir, more than it has taken already, until so many bytes are free.
func fill(dir string, leave int64) error {
	free, err := freeBytes(dir)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(dir, ballast), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("ballast: %w", err)
	}
	taken, err := file.Stat()
	if err == nil && free > leave {
		err = unix.Fallocate(int(file.Fd()), 0, 0, taken.Size()+free-leave)
	}
	return errors.Join(err, file.Close())
}

func freeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", dir, err)
	}
	return int64(st.Bavail) * st.Bsize, nil
}

// Prove shows that each victim leads nothing, or has stopped for the right reason.
func (f *diskFull) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		if err := f.yields(ctx, c, id); err != nil {
			return err
		}
		f.Count("short_of_disk", 1)
	}
	return nil
}

// fullForm is how a broker says why it stops.
var fullForm = regexp.MustCompile(`broker stops.*disk full`)

func (f *diskFull) saidFull(c *localcluster.Cluster, id int) error {
	text, err := os.ReadFile(c.Log(id))
	if err != nil {
		return err
	}
	f.Count("disk_full_stops", 1)
	if !fullForm.Match(text) {
		return fmt.Errorf("broker %d ended with a full disk and did not say why: see %s", id, c.Log(id))
	}
	return nil
}

// yields waits until a broker leads nothing, or has stopped.
func (f *diskFull) yields(ctx context.Context, c *localcluster.Cluster, id int) error {
	dir, again := f.disks[id].dir, 0
	for end := time.Now().Add(f.within); ; {
		b, err := c.Broker(id)
		if err == nil && b.PID == 0 {
			return f.saidFull(c, id)
		}
		switch {
		case err != nil:
		case f.short == diskFloor:
			err = fmt.Errorf("broker %d has not stopped within %v of its disk being full", id, f.within)
		default:
			err = f.leadsNothing(ctx, b)
		}
		if err == nil || time.Now().After(end) {
			return err
		}
		if free, ferr := freeBytes(dir); ferr == nil && free >= f.short && again < refills {
			again++
			end = time.Now().Add(f.within)
			if ferr := fill(dir, f.leave); ferr != nil {
				return ferr
			}
		}
		if serr := testbed.Sleep(ctx, diskPoll); serr != nil {
			return serr
		}
	}
}

func (f *diskFull) leadsNothing(ctx context.Context, b localcluster.Broker) error {
	values, err := observe.Scrape(ctx, b.Admin, "trunkline_disk_free_bytes", "trunkline_partition_leading")
	if err != nil {
		return fmt.Errorf("broker %d: %w", b.ID, err)
	}
	if free := values["trunkline_disk_free_bytes"]; free >= fault.DiskReserve {
		return fmt.Errorf("broker %d thinks that %.0f bytes are free after its disk was filled", b.ID, free)
	}
	if n, alone := int64(values["trunkline_partition_leading"]), fault.LedBy(f.topics, b.ID); n > alone {
		return fmt.Errorf("broker %d is short of disk and still leads %d partitions, %d of them without another replica", b.ID, n, alone)
	}
	return nil
}

// Recover gives the space back and waits until each victim has seen that: one that has not may still stop.
func (f *diskFull) Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		if err := os.Remove(filepath.Join(f.disks[id].dir, ballast)); err != nil {
			return err
		}
		if err := f.seesRoom(ctx, c, id); err != nil {
			return err
		}
	}
	return nil
}

// seesRoom waits until a broker says that its disk has room; it starts one that has ended.
func (f *diskFull) seesRoom(ctx context.Context, c *localcluster.Cluster, id int) error {
	return fault.Poll(ctx, roomSeenIn, diskPoll, func(ctx context.Context) error {
		if err := startIfGone(c, id); err != nil {
			return fault.Final(err)
		}
		values, err := fault.Metrics(ctx, c, []int{id}, "trunkline_disk_free_bytes")
		if err == nil && values["trunkline_disk_free_bytes"] < fault.DiskReserve {
			err = fmt.Errorf("broker %d does not see that its disk has room again: %v", id, values)
		}
		return err
	})
}

// startIfGone starts a broker that has ended.
func startIfGone(c *localcluster.Cluster, id int) error {
	b, err := c.Broker(id)
	if err != nil || b.PID != 0 {
		return err
	}
	return c.Spawn(id)
}
