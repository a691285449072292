package salvage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/protocol"
)

// ReplayOptions configures [Replay].
type ReplayOptions struct {
	URL string // of the archive
	Key []byte // the content of its key file, or nil
	Cut uint64 // 0 means the latest
	// Topic limits the replay to one topic, together with the state of transactions and consumer groups.
	Topic string
	// Dir receives the replicas. It must be new, or that of an earlier replay, which is then resumed.
	Dir string
	// Progress is told which cut is being replayed, and how many bytes were applied.
	Progress func(cut, target uint64, bytes int64)
	Warn     func(error)
}

// Replay restores one replica of each partition from an archive, and returns them as a source. It fails if an object is
// damaged or a hash differs from the cluster's. The transactions that their coordinators had committed are complete, and
// the others are aborted.
func Replay(ctx context.Context, o ReplayOptions) (_ *Source, err error) {
	a, err := o.openArchive()
	if err != nil {
		return nil, err
	}
	at, err := a.State(ctx, o.Cut)
	if err != nil {
		return nil, err
	}
	lock, err := lockReplayDir(o.Dir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	r, err := replay.Open(replay.Config{
		Archive: a, Dir: filepath.Join(o.Dir, "partitions"), Machine: fsm.Config{Keys: keystore.NewShared(keystore.Options{})},
		Select: func(t *meta.Topic) bool {
			return o.Topic == "" || t.Name == o.Topic || t.Name == protocol.TransactionsTopic || t.Name == protocol.GroupsTopic
		},
		OnProgress: func(p replay.Progress) { o.Progress(p.Cut, p.Target, p.Bytes) },
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := r.Advance(ctx, at.Cut.Seq, nil); err != nil {
		return nil, err
	}
	if _, exists := r.Image().TopicNamed(o.Topic); o.Topic != "" && !exists {
		return nil, fmt.Errorf("topic %s did not exist at %s", o.Topic, at.Cut.Time().Format(time.RFC3339Nano))
	}
	if err := r.EndTransactions(); err != nil {
		return nil, err
	}
	if _, err := r.Finish(); err != nil {
		return nil, err
	}
	s := &Source{Root: filepath.Clean(o.Dir), Cluster: at.Timeline.Cluster, warn: o.Warn, image: r.Image()}
	s.partitions = filepath.Join(s.Root, "partitions")
	for _, dir := range s.partitionDirs() {
		s.add(dir).replayed(at)
	}
	return s, nil
}

func (o *ReplayOptions) openArchive() (*archive.Archive, error) {
	store, err := objectstore.Open(o.URL)
	if err != nil || o.Key == nil {
		return archive.New(store, nil), err
	}
	key, err := archive.ParseKey(o.Key)
	return archive.New(store, key), err
}

// lockReplayDir refuses any directory with other files, because a replay would change or delete a broker's partitions.
func lockReplayDir(dir string) (io.Closer, error) {
	const name = "replay.lock"
	if entries, _ := os.ReadDir(dir); len(entries) > 0 && !holdsAny(dir, name) {
		return nil, fmt.Errorf("%s is neither empty nor the directory of an earlier replay", dir)
	}
	if err := storefs.CreateDir(storefs.OS, dir, 0o700); err != nil {
		return nil, err
	}
	return storefs.OS.Lock(filepath.Join(dir, name), false)
}

// replayed notes that the replica's checkpoint has everything up to a cut.
func (r *Replica) replayed(at *archive.State) {
	if r.complete = true; errors.Is(r.checkpointErr, fs.ErrNotExist) { // it never had a command
		r.checkpoint = fsm.EmptyState()
	}
	if shard, _ := strconv.ParseUint(filepath.Base(r.Dir), 10, 64); at.Groups[shard].Excluded {
		r.lose("it was excluded from the archive, so its newest records may be missing")
	}
}

// Ends describes a topic of a source that [Replay] has returned. It must precede any Read.
func (s *Source) Ends(topic string) archive.TopicEnds {
	ends := archive.TopicEnds{Next: map[protocol.Partition]protocol.Offset{}}
	for _, t := range s.Topics {
		if t.Name != topic {
			continue
		}
		for _, r := range t.Replicas {
			if r.checkpoint == nil || len(r.losses) > 0 {
				ends.Unknown = append(ends.Unknown, r.Partition)
				continue
			}
			ends.Next[r.Partition], ends.Held = r.checkpoint.Next, ends.Held || r.checkpoint.Held()
		}
	}
	return ends
}
