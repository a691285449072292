package recovery

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Each of the two directories has a quarantine of its own, since they may be different file systems.
const (
	partitionsDir = "partitions"
	raftDir       = "raft"
	quarantineDir = "quarantine"

	timeLayout      = "20060102T150405.000Z"
	discardedSuffix = ".discarded"

	// keepFor is how long damaged files stay for inspection, unless the disk is short.
	keepFor    = 7 * 24 * time.Hour
	cleanEvery = 5 * time.Second

	// majorityTimeout is how long a broker whose journal or metadata is damaged waits for the others before it refuses to start.
	majorityTimeout = 20 * time.Second
)

func (m *Manager) quarantinePath(parent string, shard uint64, discarded bool) string {
	name := fmt.Sprintf("%s-%d", time.Now().UTC().Format(timeLayout), shard)
	if discarded {
		name += discardedSuffix
	}
	return filepath.Join(m.cfg.DataDir, parent, quarantineDir, name)
}

// moveRaftFiles has move put files of Raft into a new quarantine directory.
func (m *Manager) moveRaftFiles(shard uint64, discarded bool, move func(to string) error) error {
	to := m.quarantinePath(raftDir, shard, discarded)
	if err := m.cfg.FS.MkdirMode(to, 0o750); err != nil {
		return err
	}
	for _, dir := range []string{filepath.Dir(to), filepath.Dir(filepath.Dir(to))} {
		if err := m.cfg.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	m.quarantined.Inc()
	m.cfg.Log.Warn("files of Raft go into quarantine, and are re-created from the other brokers", "quarantine", to)
	return move(to)
}

// awaitPlaced waits until the other brokers have a majority for the metadata, and returns what it places on this one.
func (m *Manager) awaitPlaced(ctx context.Context, damage error) (list answer, err error) {
	m.cfg.Log.Error("the data directory is damaged: asking the other brokers whether they can restore it", "error", damage)
	ctx, cancel := context.WithTimeout(ctx, majorityTimeout)
	defer cancel()
	var last error
	if wait.Until(ctx, maxPause/2, func() error { list, last = m.askPlaced(ctx); return last }) != nil {
		return list, fmt.Errorf("%w; nothing was changed: start this broker again when the others run, and it is restored from them. If most "+
			"brokers are damaged, see raft.restore_from in docs/recovery.md. For now, %w", damage, last)
	}
	return list, nil
}

// ReplaceJournal fences every replica and moves the damaged journal into quarantine, before the node is opened. It changes nothing
// and fails unless the other brokers have a majority for the metadata, or source names a broker whose copies the operator has chosen.
// Unless onlyCopies is set, it also fails if a partition has no other replica: the journal may hold the only copy of its newest records.
func (m *Manager) ReplaceJournal(ctx context.Context, damage error, source protocol.BrokerID, onlyCopies bool) error {
	list, err := m.awaitPlaced(ctx, damage)
	chosen := err != nil && source != 0 && source != m.cfg.Self
	if chosen {
		if err = m.checkKept(ctx, request{Shard: raftnode.MetaShard}, source); err == nil {
			list, err = m.ask(ctx, source, request{Chosen: true})
		}
	}
	if err != nil {
		return err
	}
	var topics []string
	for _, p := range list.Placed {
		if p.only(m.cfg.Self) && !slices.Contains(topics, p.Topic) {
			topics = append(topics, p.Topic)
		}
	}
	if len(topics) > 0 && !onlyCopies {
		return fmt.Errorf("%w; nothing was changed, because this broker has the only copy of partitions of the topics %q: put the file back, or "+
			"set topics.skip_damaged to restore the other replicas and leave these offline for a salvage (docs/recovery.md)", damage, topics)
	}
	const reason = "the journal of the broker was damaged"
	if chosen { // ResetMetadata continues from here
		m.mu.Lock()
		r := m.replica(raftnode.MetaShard, meta.Metadata, reason)
		r.Source, r.Reset, r.fenced = source, true, true
		m.mu.Unlock()
	}
	if list.Paired || chosen {
		err = m.isolate(reason)
	} else {
		err = m.fenceListed(list.Placed, reason, 0)
	}
	if err != nil {
		return err
	}
	return m.moveRaftFiles(0, chosen || len(topics) > 0, func(to string) error {
		return raftnode.MoveAll(m.cfg.FS, filepath.Join(m.cfg.DataDir, raftDir), to)
	})
}

// ReplaceMetadata fences the damaged replica of the metadata and marks it for ResetMetadata, before the node is opened. It changes
// nothing and fails unless the other brokers have a majority.
func (m *Manager) ReplaceMetadata(ctx context.Context, damage error) error {
	m.mu.Lock()
	r := m.replica(raftnode.MetaShard, meta.Metadata, "")
	resets := r.Reset
	m.mu.Unlock()
	if resets { // the damage is that of a reset that was interrupted
		return nil
	}
	if m.cfg.Diverged(meta.Metadata) {
		return fmt.Errorf("%w; nothing was changed, because this copy of the metadata differs from the others: put the file back, or "+
			"delete diverged.json to give this copy up", damage)
	}
	if _, err := m.awaitPlaced(ctx, damage); err != nil {
		return err
	}
	return m.fence(r, func(k *fenceRecord) { k.Reason, k.Reset = damage.Error(), true })
}

// ResetMetadata removes the local replica of the metadata if it is marked for that. It is called before that replica starts. If an
// operator has discarded the copy, onDiscard is called first.
func (m *Manager) ResetMetadata(ctx context.Context, node *raftnode.Node, onDiscard func() error) error {
	m.mu.Lock()
	r := m.replicas[raftnode.MetaShard]
	m.mu.Unlock()
	if r == nil || !r.Reset {
		return nil
	}
	if r.Source != 0 {
		if err := m.discardForeign(ctx, node, r.Source); err != nil {
			return fmt.Errorf("take the metadata of broker %d: %w", r.Source, err)
		}
		if err := onDiscard(); err != nil {
			return err
		}
	}
	if err := node.RemoveReplacedMeta(); err != nil {
		return err
	}
	self := node.MetaReplica()
	if err := m.moveRaftFiles(raftnode.MetaShard, r.Source != 0, node.Log(raftnode.MetaShard, self).MoveSnapshots); err != nil {
		return err
	}
	if err := node.RemoveData(ctx, raftnode.MetaShard, self); err != nil {
		return err
	}
	return m.fence(r, func(k *fenceRecord) { k.Reset = false })
}

// discardForeign moves the replicas into quarantine that only the discarded metadata knows: the chosen one gives the same IDs to other
// topics. It also fences the replicas that the chosen metadata places here and that are missing.
func (m *Manager) discardForeign(ctx context.Context, node *raftnode.Node, source protocol.BrokerID) error {
	var chosen answer
	asking, cancel := context.WithTimeout(ctx, majorityTimeout)
	defer cancel()
	if err := wait.Until(asking, maxPause/2, func() (err error) {
		chosen, err = m.ask(asking, source, request{Chosen: true})
		return err
	}); err != nil {
		return err
	}
	dir := filepath.Join(m.cfg.DataDir, partitionsDir)
	foreign, err := controller.ListLocal(m.cfg.FS, dir)
	if err != nil {
		return err
	}
	m.mu.Lock()
	all := m.all != ""
	m.mu.Unlock()
	var fence []placed
	own := map[uint64]bool{raftnode.MetaShard: true}
	for _, p := range chosen.Placed {
		if own[p.Shard] = foreign[p.Shard] == p.Local; own[p.Shard] {
			delete(foreign, p.Shard)
		}
		if all || !own[p.Shard] {
			fence = append(fence, p)
		}
	}
	m.mu.Lock()
	maps.DeleteFunc(m.replicas, func(shard uint64, _ *replica) bool {
		if !own[shard] {
			m.fences.Lift(shard)
		}
		return !own[shard]
	})
	m.mu.Unlock()
	if err := m.fenceListed(fence, "an operator has discarded the metadata of this broker", source); err != nil {
		return err
	}
	for shard := range foreign {
		if err := controller.MoveLocal(m.cfg.FS, dir, shard, m.quarantinePath(partitionsDir, shard, true)); err != nil {
			return err
		}
	}
	for _, s := range node.Stored() {
		if !own[s.Shard] {
			if err := node.RemoveData(ctx, s.Shard, s.Replica); err != nil {
				return err
			}
		}
	}
	return node.ForgetRemovals()
}

// cleanQuarantine deletes damaged copies after keepFor, and one at a time while the disk is short.
func (m *Manager) cleanQuarantine(now time.Time) {
	for m.deleteOldest(now.Add(-keepFor)) {
	}
	if m.cfg.DiskShort() {
		m.FreeSpace()
	}
}

// FreeSpace deletes the oldest damaged copy in each quarantine, and reports whether there was one. The new copy may need the space.
func (m *Manager) FreeSpace() bool { return m.deleteOldest(time.Now()) }

// deleteOldest deletes the oldest damaged copy in each quarantine, if it was moved there before a time, and reports whether it deleted one.
func (m *Manager) deleteOldest(before time.Time) (deleted bool) {
	for _, parent := range []string{partitionsDir, raftDir} {
		dir := filepath.Join(m.cfg.DataDir, parent, quarantineDir)
		entries, _ := m.cfg.FS.ReadDir(dir) // usually there is none
		for _, e := range entries {
			if !m.deletable(e.Name(), before) {
				continue
			}
			path := filepath.Join(dir, e.Name())
			if err := m.cfg.FS.RemoveAll(path); err != nil {
				m.cfg.Log.Warn("a damaged copy was not deleted from quarantine", "path", path, "error", err)
				continue
			}
			m.cfg.Log.Info("a damaged copy was deleted from quarantine", "path", path)
			deleted = true
			break
		}
	}
	return deleted
}

// deletable reports whether an entry of a quarantine is a damaged copy that was moved there before a time and is not needed (Inv3).
func (m *Manager) deletable(name string, before time.Time) bool {
	stamp, digits, _ := strings.Cut(name, "-")
	moved, err := time.Parse(timeLayout, stamp)
	shard, suffixed := strconv.ParseUint(digits, 10, 64)
	if err != nil || suffixed != nil || moved.After(before) {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if shard != 0 {
		r := m.replicas[shard]
		return r == nil || r.expendable
	}
	for _, r := range m.replicas { // a journal has entries of them all
		if !r.expendable {
			return false
		}
	}
	return m.all == ""
}
