package archiver

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backup/base"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// blockBytes is the size at which a block of commands ends.
	blockBytes = 512 << 10
	// One request stops after uploadBytes or uploadTime, so that a failure during a long backlog wastes little.
	uploadBytes = 128 << 20
	uploadTime  = time.Minute
	// uploadLimit is how long the coordinator waits for a request that makes no progress.
	uploadLimit = 10 * time.Minute
	// baseWait is how long one request waits for a base. An upload without a request ends after baseAbandoned.
	baseWait      = 5 * time.Second
	baseAbandoned = 4 * baseWait
)

type uploadRequest struct {
	Seq   uint64
	Spans []span
}

// span is the entries of a shard in (After, To].
type span struct {
	Shard     uint64
	After, To raftnode.Position
}

type uploadResult struct {
	Spans     []spanResult
	MaxOffset protocol.Offset
}

type spanResult struct {
	Reached  raftnode.Position // To, unless the request has reached uploadBytes or uploadTime
	Commands []archive.Ref     `json:",omitempty"`
	Check    *archive.Check    `json:",omitempty"`

	Gone    bool   `json:",omitempty"` // the log lacks some of the entries
	Rewound bool   `json:",omitempty"` // the log has another entry than After
	Error   string `json:",omitempty"`
}

type baseRequest struct {
	ID, Shard, Begun uint64
	AtLeast          uint64 // the index that the base must cover
	Previous         *archive.Base
}

// baseResult is empty while the upload is in progress.
type baseResult struct {
	Base  *archive.Base `json:",omitempty"`
	Error string        `json:",omitempty"`
}

type baseUpload struct {
	abandon *time.Timer
	done    chan struct{} // closed when result is set
	result  baseResult
}

var (
	errEnough   = errors.New("the request has reached its size")
	errDiverged = errors.New("its replicas differ")
)

// uploader copies local replicas into the archive.
type uploader struct {
	cfg       *Config
	metrics   *metrics
	block     chan []byte // holds the only buffer while no commands are being uploaded
	baseSlots chan struct{}
	steps     atomic.Uint64 // grows while an upload of commands makes progress
	keyNoted  atomic.Bool   // the archive says that it needs this broker's key

	mu     sync.Mutex
	hashes map[uint64]consistency.Mark // by shard, from the last poll; replaced, never changed
	bases  map[uint64]*baseUpload      // by ID
}

func newUploader(cfg *Config, m *metrics) *uploader {
	u := &uploader{cfg: cfg, metrics: m, block: make(chan []byte, 1), baseSlots: make(chan struct{}, maxBases), bases: map[uint64]*baseUpload{}}
	u.block <- nil
	return u
}

// sampleHashes notes hashes that precede the coming cut. A busy partition forgets the one at the cut before it is asked.
func (u *uploader) sampleHashes(changed map[uint64]raftnode.LogState) {
	hashes := map[uint64]consistency.Mark{}
	for shard := range changed {
		if m := u.cfg.Machine(shard); m != nil {
			if index, hash, ok := m.TryHash(); ok {
				hashes[shard] = consistency.Mark{Index: index, Hash: hash}
			}
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.hashes = hashes
}

// check returns the hash at the command last, or else at an earlier one above after, or nil.
func (u *uploader) check(shard, after, last uint64) *archive.Check {
	mark := consistency.Mark{Index: last}
	if shard == raftnode.MetaShard {
		mark.Hash, _ = u.cfg.Meta.Machine().HashAt(last)
	} else if m := u.cfg.Machine(shard); m != nil {
		mark.Hash, _ = m.HashAt(last)
	}
	if mark.Hash == (consistency.Digest{}) {
		u.mu.Lock()
		mark = u.hashes[shard]
		u.mu.Unlock()
	}
	if mark.Index <= after || mark.Index > last {
		return nil
	}
	return &archive.Check{Index: mark.Index, Hash: mark.Hash[:]}
}

// packer turns the commands of one request into blocks.
type packer struct {
	writer *archive.Writer
	block  []byte
	bytes  int64
	began  time.Time
}

func (p *packer) full() bool {
	return p.bytes >= uploadBytes || p.bytes > 0 && time.Since(p.began) >= uploadTime
}

func (p *packer) endBlock(ctx context.Context, r *spanResult) error {
	if len(p.block) == 0 {
		return nil
	}
	ref, err := p.writer.Add(ctx, p.block)
	r.Commands, p.block, p.bytes = append(r.Commands, ref), p.block[:0], p.bytes+ref.Length
	return err
}

// checkMounted surrounds each upload that follows the cut recent. A directory can be unmounted on one machine alone, which
// would then write to its own disk.
func (u *uploader) checkMounted(ctx context.Context, recent uint64) error {
	if recent == 0 || !strings.HasPrefix(u.cfg.Location, "file:") {
		return nil
	}
	return u.cfg.Archive.CheckPresent(ctx, recent)
}

// prepare precedes each upload that follows the cut recent.
func (u *uploader) prepare(ctx context.Context, recent uint64) error {
	if err := u.checkMounted(ctx, recent); err != nil || u.keyNoted.Load() {
		return err
	}
	err := u.cfg.Archive.RecordKeys(ctx)
	u.keyNoted.Store(err == nil)
	return err
}

func (u *uploader) commands(ctx context.Context, req *uploadRequest) (uploadResult, error) {
	ctx = objectstore.WithProgress(ctx, func(int) { u.steps.Add(1) })
	if err := u.prepare(ctx, req.Seq-1); err != nil {
		return uploadResult{}, err
	}
	p := &packer{writer: u.cfg.Archive.NewCommandWriter(req.Seq), began: time.Now()}
	select {
	case p.block = <-u.block:
		defer func() { u.block <- p.block[:0] }()
	case <-time.After(commitLimit):
		return uploadResult{}, errors.New("an earlier upload is still in progress")
	}
	committed, stop := context.WithTimeout(ctx, commitLimit)
	defer stop()
	result := uploadResult{Spans: make([]spanResult, len(req.Spans))}
	for i, s := range req.Spans {
		r := &result.Spans[i]
		err := u.cfg.Ledger.Await(committed, s.Shard, s.To)
		if u.cfg.Diverged(s.Shard) {
			err = errDiverged
		}
		if err == nil {
			err = u.pack(ctx, p, s, r)
		}
		if r.Gone, r.Rewound = errors.Is(err, raftnode.ErrGone), errors.Is(err, raftnode.ErrRewound); err != nil && !r.Gone && !r.Rewound {
			r.Error = err.Error()
		}
		if errors.As(err, new(*archive.ObjectError)) {
			break // Flush returns it too
		}
		result.MaxOffset = max(result.MaxOffset, u.cfg.End(s.Shard))
	}
	if err := p.writer.Flush(ctx); err != nil {
		return uploadResult{}, err
	}
	return result, u.checkMounted(ctx, req.Seq-1)
}

func (u *uploader) pack(ctx context.Context, p *packer, s span, r *spanResult) error {
	p.block, r.Reached = p.block[:0], s.After
	err := u.cfg.Ledger.Commands(s.Shard, s.After, s.To.Index, func(index uint64, cmd []byte) error {
		if p.full() {
			return errEnough
		}
		r.Reached = raftnode.Position{Index: index}
		if p.block = archive.AppendEntry(p.block, index, cmd); len(p.block) < blockBytes {
			return nil
		}
		return p.endBlock(ctx, r)
	})
	if err != nil && !errors.Is(err, errEnough) {
		return err
	}
	if r.Check = u.check(s.Shard, s.After.Index, r.Reached.Index); err == nil {
		r.Reached = s.To
	}
	return p.endBlock(ctx, r)
}

// base begins the upload of a base unless it knows the request already, and waits a while for its end.
func (u *uploader) base(ctx context.Context, req *baseRequest) (baseResult, error) {
	u.mu.Lock()
	up := u.bases[req.ID]
	if up == nil {
		ctx, cancel := context.WithCancel(ctx)
		up = &baseUpload{done: make(chan struct{}), abandon: time.AfterFunc(baseAbandoned, func() {
			cancel()
			u.mu.Lock()
			defer u.mu.Unlock()
			delete(u.bases, req.ID)
		})}
		u.bases[req.ID] = up
		go func() {
			defer close(up.done)
			var err error
			if up.result.Base, err = u.uploadBase(ctx, req); err != nil {
				up.result.Error = err.Error()
			}
		}()
	}
	up.abandon.Reset(baseAbandoned)
	u.mu.Unlock()
	select {
	case <-up.done:
		return up.result, nil
	case <-time.After(baseWait):
		return baseResult{}, nil
	case <-ctx.Done():
		return baseResult{}, ctx.Err()
	}
}

func (u *uploader) uploadBase(ctx context.Context, req *baseRequest) (b *archive.Base, err error) {
	select {
	case u.baseSlots <- struct{}{}:
		defer func() { <-u.baseSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := u.prepare(ctx, req.Begun); err != nil {
		return nil, err
	}
	defer u.cfg.Visit(ctx, req.Shard)()
	m := u.cfg.Machine(req.Shard)
	applied, runs := u.cfg.Ledger.Applied(req.Shard)
	for end := time.Now().Add(commitLimit); runs && applied < req.AtLeast && time.Now().Before(end) && wait.For(ctx, minPause); {
		applied, runs = u.cfg.Ledger.Applied(req.Shard)
	}
	switch {
	case u.cfg.Diverged(req.Shard):
		err = errDiverged
	case !runs || applied < req.AtLeast || m == nil && req.Shard != raftnode.MetaShard:
		err = fmt.Errorf("its replica has not applied entry %d", req.AtLeast)
	case m == nil:
		b, err = base.UploadMetadata(ctx, u.cfg.Archive, u.cfg.Meta.Machine(), req.Begun)
	default:
		b, err = base.UploadPartition(ctx, u.cfg.Archive, m, req.Begun, req.Previous)
	}
	if err == nil {
		err = u.checkMounted(ctx, req.Begun)
	}
	if err != nil {
		return nil, err
	}
	b.Index = max(b.Index, applied) // a state machine does not see Raft's own entries
	u.metrics.bases.Inc()
	return b, nil
}
