package controller

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"os"
	"path/filepath"
	"sync"

	"github.com/vmihailenco/msgpack/v5"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// recordFile holds a record in msgpack, followed by its CRC-32. It is only a hint: it is never synced or deleted, and a
// replica whose file is missing, damaged or older than its Raft log is started. A change of the fields needs a new name.
const recordFile = "asleep-1"

// maxRecordBytes has room for the policies of all subscriptions that a partition may have.
const maxRecordBytes = 8 << 20

// record is what a sleeping replica needs after a restart of the broker. It never changes.
type record struct {
	Summary  *partition.Summary
	Index    uint64 // of the last entry of the Raft log
	Due      int64  // when retention or expiry has work, by the steady clock in Unix ms
	Settings uint64 // see settingsDigest
	Files    uint64 // see filesDigest; 0 unless the record was read from its file
	// Absent are the brokers that were down, whose replicas may be behind. The partition wakes when one is back.
	Absent []protocol.BrokerID
}

// unknownSettings are those of a restored replica that has not run yet. It is due anyway.
const unknownSettings = 0

func (r *record) encode() ([]byte, error) {
	b, err := msgpack.Marshal(r)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)), err
}

func (d *directory) writeRecord(shard uint64, r *record) error {
	b, err := r.encode()
	if err != nil {
		return err
	}
	f, err := d.fs.OpenFile(filepath.Join(d.path(shard), recordFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

// readRecord returns nil unless the file is intact.
func (d *directory) readRecord(shard uint64) *record {
	b, err := storefs.ReadFile(d.fs, filepath.Join(d.path(shard), recordFile), maxRecordBytes)
	end := len(b) - crc32.Size
	if err != nil || end < 0 || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return nil
	}
	r := new(record)
	if msgpack.Unmarshal(b[:end], r) != nil || r.Summary == nil {
		return nil
	}
	return r
}

// loadRecords returns the records of the stored replicas that slept when the broker stopped, by shard.
func (c *Controller) loadRecords(stored map[uint64]uint64) map[uint64]*record {
	if c.cfg.Sleep.After == 0 {
		return nil
	}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(c.cfg.Parallel)
	records := map[uint64]*record{}
	for shard, replica := range stored {
		g.Go(func() error {
			r := c.dirs.readRecord(shard)
			if index, err := c.cfg.Node.StoredIndex(shard, replica); r != nil && err == nil && index == r.Index {
				mu.Lock()
				defer mu.Unlock()
				records[shard] = r
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
	return records
}

// filesDigest covers the names, sizes and modification times of a stopped replica's files.
func (d *directory) filesDigest(shard uint64) uint64 {
	h, root := fnv.New64a(), d.data(shard)
	for _, path := range append(storefs.Glob(d.fs, root, "*"), storefs.Glob(d.fs, root, "*/*")...) {
		if file, err := d.fs.Stat(path); err == nil && !file.IsDir() {
			_, _ = fmt.Fprintln(h, path[len(root):], file.Size(), file.ModTime().UnixNano()) // Writes to a hash cannot fail.
		}
	}
	return h.Sum64()
}

// checkSleepingFiles has the replicas woken whose files have changed while the broker was down. Their start finds any
// damage, which would otherwise stay hidden until the partition needs this copy.
func (c *Controller) checkSleepingFiles(ctx context.Context) {
	for _, s := range c.sleeping() {
		if ctx.Err() != nil {
			return
		}
		if s.Files != 0 && c.dirs.filesDigest(s.shard) != s.Files {
			c.Remind(s.tp)
		}
	}
}
