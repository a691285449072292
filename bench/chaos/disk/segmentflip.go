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
	"github.com/trunkline/trunkline/internal/localcluster"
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

// segmentFlip changes one bit of a sealed segment of each partition of a broker that runs, and demands that the broker finds it by itself and has
// the old bytes again.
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
	Name: "segmentflip", Excuses: damageLogged,
	Config: map[string]string{"topics.scrub_every": scrubEvery, "topics.scrub_rate": scrubRate},
	New: func(s *fault.Stage) fault.Fault {
		return &segmentFlip{Tally: s.Zeroed("segments_flipped", "segments_put_right")}
	},
}

func (f *segmentFlip) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	f.flipped, f.before = nil, map[int]float64{}
	for _, id := range victims {
		values, err := fault.Metrics(ctx, c, []int{id}, repairedMetric)
		if err != nil {
			return err
		}
		f.before[id] = values[repairedMetric]
		if err := f.harm(c, id); err != nil {
			return err
		}
	}
	return nil
}

// harm changes the newest segment of each partition that has a place for it.
func (f *segmentFlip) harm(c *localcluster.Cluster, id int) error {
	partitions, err := sealedSegments(fault.Data(c.Dir(), id))
	if err != nil {
		return err
	}
	for _, segments := range partitions {
		for _, segment := range slices.Backward(segments) {
			done, err := f.flip(segment)
			if err != nil {
				return err
			}
			if done {
				break
			}
		}
	}
	return nil
}

// flip changes a segment, and reports whether it could; one that retention just took is no loss.
func (f *segmentFlip) flip(segment string) (bool, error) {
	bit, ok, err := aim(segment)
	if ok {
		if bit.was, err = byteAt(bit.path, bit.at); err == nil {
			err = flip(bit.path, bit.at)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if !ok || err != nil {
		return false, err
	}
	f.flipped = append(f.flipped, bit)
	f.Count("segments_flipped", 1)
	return true, nil
}

// aim returns the first place from the middle of a segment on that nothing else needs. A linked file that has a name elsewhere may be
// part of the Raft log, whose damage costs the whole replica: see bulkFlipKind.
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
		if onlyHere(l.Path) {
			return flippedBit{path: l.Path, at: l.Offset + l.Length - 1}, true, nil
		}
		at = l.Pos + l.Length
	}
	return flippedBit{path: segment, at: at}, err == nil && at < info.Size(), err
}

// onlyHere reports whether all names of a file are in its directory.
func onlyHere(path string) bool {
	var file, other syscall.Stat_t
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil || syscall.Stat(path, &file) != nil {
		return false
	}
	for _, e := range entries {
		if syscall.Stat(filepath.Join(filepath.Dir(path), e.Name()), &other) == nil && other.Ino == file.Ino {
			file.Nlink--
		}
	}
	return file.Nlink == 0
}

// sealedSegments returns, of each partition that has some, the segments before the one that grows.
func sealedSegments(data string) ([][]string, error) {
	logs, err := filepath.Glob(filepath.Join(data, "partitions/*/data/log.*"))
	if err != nil {
		return nil, err
	}
	var sealed [][]string
	for _, dir := range logs {
		segments, err := filepath.Glob(filepath.Join(dir, "*.log"))
		if err != nil {
			return nil, err
		}
		if slices.Sort(segments); len(segments) > 1 {
			sealed = append(sealed, segments[:len(segments)-1])
		}
	}
	if len(sealed) == 0 {
		return nil, fmt.Errorf("no partition below %s has a sealed segment yet", data)
	}
	return sealed, nil
}

// Prove waits until every bit is as it was, or its segment was removed as old, and the brokers say the same. It looks at all of them all
// the time: under full load a segment is removed seconds after it was put right. If there was no place for a bit, or retention took all before
// the scrub came, nothing is proved yet and others are changed.
func (f *segmentFlip) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return fault.Within(ctx, repairLimit, func(ctx context.Context) (err error) {
		if f.flipped, err = f.look(f.flipped); err != nil {
			return fault.Final(err)
		}
		if len(f.flipped) > 0 {
			return fmt.Errorf("byte %d of %s was changed and is not repaired", f.flipped[0].at, f.flipped[0].path)
		}
		for _, id := range victims {
			if err := f.saysRepaired(ctx, c, id); err != nil {
				return err
			}
		}
		return nil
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

func (f *segmentFlip) saysRepaired(ctx context.Context, c *localcluster.Cluster, id int) error {
	values, err := fault.Metrics(ctx, c, []int{id}, repairedMetric, damagedMetric)
	if err != nil {
		return fault.Final(err)
	}
	repaired, damaged := values[repairedMetric] > f.before[id], values[damagedMetric] > 0
	if repaired && !damaged {
		return nil
	}
	if !damaged {
		if err := f.harm(c, id); err != nil {
			return fault.Final(err)
		}
	}
	return fmt.Errorf("broker %d says that %.0f segments were repaired, %.0f before, and that %.0f are damaged",
		id, values[repairedMetric], f.before[id], values[damagedMetric])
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
