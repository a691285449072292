package chaos

import (
	"bytes"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxBatch is the largest batch that a log may hold.
const maxBatch = 16 << 20

// The producers of the records in the topics of transactions and of MQTT sessions.
var transactionCoordinator, sessionCoordinator = protocol.InternalProducer("transactions"), protocol.InternalProducer("sessions")

// comparison is what comparing data directories found.
type comparison struct {
	Partitions int      `json:"partitions"`
	Bytes      int64    `json:"bytes"` // of one replica, equal on all
	Differ     []string `json:"differ,omitempty"`
}

// compareReplicas compares the logs of all partitions byte for byte, from the data directories of brokers that were stopped in
// order: from the highest start on, and up to the end, which must be the same. want is how many partitions there are, by their number of
// replicas: what a replica that moved away has left behind is a difference too.
func compareReplicas(data []string, want map[int]int) (comparison, error) {
	var c comparison
	holders := map[string][]string{} // by shard: the directories of its replicas
	for _, dir := range data {
		found, err := filepath.Glob(filepath.Join(dir, "partitions/*/data"))
		if err != nil {
			return c, err
		}
		for _, replica := range found {
			shard := filepath.Base(filepath.Dir(replica))
			holders[shard] = append(holders[shard], replica)
		}
	}
	found := map[int]int{}
	for _, shard := range slices.Sorted(maps.Keys(holders)) {
		found[len(holders[shard])]++
		n, err := compareShard(holders[shard])
		if err != nil {
			c.Differ = append(c.Differ, fmt.Sprintf("shard %s: %v", shard, err))
		}
		c.Partitions++
		c.Bytes += n
	}
	if !maps.Equal(found, want) {
		c.Differ = append(c.Differ, fmt.Sprintf("partitions by their number of replicas are %v, not %v: %v", found, want, holders))
	}
	return c, nil
}

// compareShard returns how many bytes are equal in the replicas of these directories, and the first difference as an error.
func compareShard(dirs []string) (int64, error) {
	logs := make([]*logReader, len(dirs))
	start := protocol.Offset(0)
	for i, dir := range dirs {
		l, err := openLog(dir)
		if err != nil {
			return 0, err
		}
		logs[i] = l
		start = max(start, l.start)
	}
	for _, l := range logs {
		if err := l.skip(start); err != nil {
			return 0, err
		}
	}
	same := int64(0)
	for {
		logs = withoutOvertaken(logs)
		first := logs[0].current
		for _, l := range logs[1:] {
			if !bytes.Equal(first, l.current) {
				return same, fmt.Errorf("%s and %s differ: offset %d on, %d and %d bytes, epochs %d and %d", logs[0].dir, l.dir,
					logs[0].header.BaseOffset, len(first), len(l.current), logs[0].header.Epoch, l.header.Epoch)
			}
			if l.end != logs[0].end {
				return same, fmt.Errorf("%s and %s differ: they end at offsets %d and %d", logs[0].dir, l.dir, logs[0].end, l.end)
			}
		}
		if first == nil {
			return same, nil
		}
		same += int64(len(first))
		for _, l := range logs {
			if err := l.next(); err != nil {
				return same, err
			}
		}
	}
}

// withoutOvertaken drops the logs that have ended where another continues with a record of a coordinator.
// Coordinators write on timers and when they take over, so they may write while the brokers stop one after the other.
func withoutOvertaken(logs []*logReader) []*logReader {
	i := slices.IndexFunc(logs, func(l *logReader) bool {
		return l.current != nil && (l.header.Producer == transactionCoordinator || l.header.Producer == sessionCoordinator)
	})
	if i < 0 {
		return logs
	}
	next := logs[i].header.BaseOffset
	return slices.DeleteFunc(logs, func(l *logReader) bool { return l.current == nil && l.end == next })
}

// logReader reads the batches of one replica's segments in order.
type logReader struct {
	dir     string
	start   protocol.Offset // of the first batch, or of the next one if the log is empty
	end     protocol.Offset // follows the batches that have been read
	header  batch.Header
	current []byte // nil at the end

	paths []string // not read yet
	path  string   // of the segment that is being read
	rest  []byte   // of it
}

// openLog opens the newest generation of a replica and reads its first batch.
func openLog(dir string) (*logReader, error) {
	generations, err := filepath.Glob(filepath.Join(dir, "log.*"))
	if err == nil && len(generations) == 0 {
		err = fmt.Errorf("%s holds no log", dir)
	}
	if err != nil {
		return nil, err
	}
	l := &logReader{dir: slices.Max(generations)}
	if l.paths, err = filepath.Glob(filepath.Join(l.dir, "*.log")); err != nil {
		return nil, err
	}
	slices.Sort(l.paths)
	if len(l.paths) > 0 { // compaction can leave only an empty segment, whose name is then the only record of the offset
		base, err := strconv.ParseUint(strings.TrimSuffix(filepath.Base(l.paths[0]), ".log"), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("segment %s: %w", l.paths[0], err)
		}
		l.start, l.end = protocol.Offset(base), protocol.Offset(base)
	}
	if err := l.next(); err != nil {
		return nil, err
	}
	return l, nil
}

// next reads one batch and checks its checksums. A segment that does not end with a whole batch is an error.
func (l *logReader) next() (err error) {
	for len(l.rest) == 0 {
		if len(l.paths) == 0 {
			l.current = nil
			return nil
		}
		l.path, l.paths = l.paths[0], l.paths[1:]
		if l.rest, err = fault.ReadSegment(l.path); err != nil {
			return err
		}
	}
	if l.current, l.rest, err = batch.Split(l.rest); err == nil {
		l.header, err = batch.Check(l.current, maxBatch)
	}
	if err != nil {
		return fmt.Errorf("%s: batch at offset %d: %w", l.path, l.end, err)
	}
	l.end = l.header.Next()
	return nil
}

// skip reads up to the batch that begins at an offset.
func (l *logReader) skip(to protocol.Offset) error {
	for l.current != nil && l.header.BaseOffset < to {
		if err := l.next(); err != nil {
			return err
		}
	}
	return nil
}
