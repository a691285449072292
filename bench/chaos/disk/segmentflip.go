package disk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/cluster"
)

// repairLimit is how long a broker may take to find and repair a damaged segment. What a scrub has just passed is found by the next one:
// two of them, each of all that retention keeps at scrubRate, are a few seconds.
const (
	repairLimit = 20 * time.Second
	scrubEvery  = "2s"
	scrubRate   = "32MiB"
)

const (
	repairedMetric = "trunkline_fsm_segments_repaired_total"
	damagedMetric  = "trunkline_fsm_damaged_segments"
)

// segmentFlip changes one bit of the newest sealed segment of each partition of a broker that runs, and demands
// that the broker finds it by itself and has the old bytes again.
type segmentFlip struct {
	fault.None // there is nothing to recover
	*fault.Tally
	flipped []flippedBit
	before  map[int]float64 // repairs of the victims until now
}

// flippedBit is one place that was changed.
type flippedBit struct {
	path string
	at   int64
	was  byte
}

var segmentFlipKind = fault.Kind{
	Name: "segmentflip", Excuses: `segment damaged|is damaged at byte`,
	Config: map[string]string{"topics.scrub_every": scrubEvery, "topics.scrub_rate": scrubRate},
	New: func(s *fault.Stage) fault.Fault {
		return &segmentFlip{Tally: s.Zeroed("segments_flipped", "segments_put_right")}
	},
}

func (f *segmentFlip) Inject(ctx context.Context, c *cluster.Cluster, victims []int) error {
	f.flipped, f.before = nil, map[int]float64{}
	for _, id := range victims {
		if err := f.harm(ctx, c, id); err != nil {
			return err
		}
	}
	return nil
}

func (f *segmentFlip) harm(ctx context.Context, c *cluster.Cluster, id int) error {
	values, err := fault.Metrics(ctx, c, []int{id}, repairedMetric)
	if err != nil {
		return err
	}
	f.before[id] = values[repairedMetric]
	paths, err := newestSealed(fault.Data(c.Dir(), id))
	if err != nil {
		return err
	}
	for _, path := range paths {
		if err := f.flip(path); err != nil {
			return err
		}
	}
	return nil
}

// flip changes a segment; one that retention just took is no loss.
func (f *segmentFlip) flip(segment string) error {
	bit, ok, err := aim(segment)
	if ok {
		if bit.was, err = byteAt(bit.path, bit.at); err == nil {
			err = flip(bit.path, bit.at)
		}
	}
	if ok && err == nil {
		f.flipped = append(f.flipped, bit)
		f.Count("segments_flipped", 1)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// aim returns the first place from the middle of a segment on that nothing else needs. A linked file that has another name may be
// part of the Raft log, whose damage is not repaired: see journalFlip.
func aim(segment string) (bit flippedBit, ok bool, err error) {
	info, err := os.Stat(segment)
	if err != nil {
		return bit, false, err
	}
	links, err := fault.Links(segment)
	at := info.Size() / 2
	for _, l := range links {
		if at < l.Pos || at >= l.Pos+l.Length {
			continue
		}
		var linked syscall.Stat_t
		if syscall.Stat(l.Path, &linked) == nil && linked.Nlink == 1 {
			return flippedBit{path: l.Path, at: l.Offset + l.Length - 1}, true, nil
		}
		at = l.Pos + l.Length
	}
	return flippedBit{path: segment, at: at}, err == nil && at < info.Size(), err
}

// newestSealed returns, of each partition that has one, the segment before the one that grows.
func newestSealed(data string) ([]string, error) {
	logs, err := filepath.Glob(filepath.Join(data, "partitions/*/data/log.*"))
	if err != nil {
		return nil, err
	}
	var sealed []string
	for _, dir := range logs {
		segments, err := filepath.Glob(filepath.Join(dir, "*.log"))
		if err != nil {
			return nil, err
		}
		if slices.Sort(segments); len(segments) > 1 {
			sealed = append(sealed, segments[len(segments)-2])
		}
	}
	if len(sealed) == 0 {
		return nil, fmt.Errorf("no partition below %s has a sealed segment yet", data)
	}
	return sealed, nil
}

// Prove waits until every bit is as it was, or its segment was removed as old, and the brokers say the same. It looks at all of them all
// the time: under full load a segment is removed seconds after it was put right.
func (f *segmentFlip) Prove(ctx context.Context, c *cluster.Cluster, victims []int) error {
	wrong := f.flipped
	return fault.Within(ctx, repairLimit, func(ctx context.Context) (err error) {
		if wrong, err = f.look(wrong); err != nil {
			return fault.Final(err)
		}
		if len(wrong) > 0 {
			return fmt.Errorf("byte %d of %s was changed and is not repaired", wrong[0].at, wrong[0].path)
		}
		return fault.Each(victims, func(id int) error { return f.saysRepaired(ctx, c, id) })
	})
}

// look counts those of the bits that are as they were, and returns those that are not, without those that are gone.
func (f *segmentFlip) look(bits []flippedBit) (wrong []flippedBit, err error) {
	for _, bit := range bits {
		is, err := byteAt(bit.path, bit.at)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case is == bit.was:
			f.Count("segments_put_right", 1)
		default:
			wrong = append(wrong, bit)
		}
	}
	return wrong, nil
}

func (f *segmentFlip) saysRepaired(ctx context.Context, c *cluster.Cluster, id int) error {
	values, err := fault.Metrics(ctx, c, []int{id}, repairedMetric, damagedMetric)
	if err == nil && (values[repairedMetric] <= f.before[id] || values[damagedMetric] != 0) {
		return fmt.Errorf("broker %d says that %.0f segments were repaired, %.0f before, and that %.0f are damaged",
			id, values[repairedMetric], f.before[id], values[damagedMetric])
	}
	return fault.Final(err)
}

func byteAt(path string, at int64) (byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	b := make([]byte, 1)
	_, err = file.ReadAt(b, at)
	return b[0], errors.Join(err, file.Close())
}
