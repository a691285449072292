package archiver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// request is a call between archivers, in JSON. It has exactly one of the fields after OtherKeyIDs.
type request struct {
	Location    string
	KeyID       uint64   `json:",omitempty"`
	OtherKeyIDs []uint64 `json:",omitempty"`

	Report   *reportRequest   `json:",omitempty"`
	Release  uint64           `json:",omitempty"` // the ID of a hold
	Upload   *uploadRequest   `json:",omitempty"`
	Steps    bool             `json:",omitempty"` // asks for uploader.steps
	Base     *baseRequest     `json:",omitempty"`
	Progress *progressRequest `json:",omitempty"`
	Flush    bool             `json:",omitempty"`
	Copy     string           `json:",omitempty"` // why the cluster is a copy
}

type response struct {
	Error string `json:",omitempty"`

	Report   report       `json:",omitzero"`
	Upload   uploadResult `json:",omitzero"`
	Steps    uint64       `json:",omitempty"`
	Base     baseResult   `json:",omitzero"`
	Progress progress     `json:",omitzero"`
}

type reportRequest struct {
	Since raftnode.LedgerVersion
	Hold  uint64        // the ID of a hold to begin first; 0 in a poll
	Limit time.Duration // of that hold
}

type report struct {
	raftnode.LedgerReport
	LagMillis uint64
	Complete  completion `json:",omitzero"`
	Exclude   []string   `json:",omitempty"`
	Used      bool       `json:",omitempty"` // see Config.Used
	Writer    bool       `json:",omitempty"` // see Archiver.writer
}

// Refusal returns the answer of a broker that has no archiver.
func Refusal(reason string) []byte { return encode(response{Error: reason}) }

func encode(v any) []byte {
	b, _ := json.Marshal(v) // the messages have no type that could fail
	return b
}

// Answer serves a call of another broker. Uploads that it begins end with ctx.
func (a *Archiver) Answer(ctx context.Context, data []byte) []byte {
	var req request
	if err := json.Unmarshal(data, &req); err != nil {
		return Refusal(err.Error())
	}
	if req.Location != a.cfg.Location {
		return Refusal(fmt.Sprintf("its archive.url is %s instead of %s", a.cfg.Location, req.Location))
	}
	if !a.sharesKeys(&req) { // a reader without a key cannot tell an encrypted block from a valid one
		return Refusal("the brokers have different keys (archive.key_file), and all must be able to read a key before one writes with it")
	}
	resp, err := a.serve(ctx, &req)
	if err != nil {
		return Refusal(err.Error())
	}
	return encode(resp)
}

// sharesKeys reports whether this broker and the caller can read what the other one writes.
func (a *Archiver) sharesKeys(req *request) bool {
	own := a.cfg.Archive.KeyID()
	return req.KeyID == own || slices.Contains(req.OtherKeyIDs, own) && slices.Contains(a.cfg.Archive.OtherKeyIDs(), req.KeyID)
}

func (a *Archiver) serve(ctx context.Context, req *request) (resp response, err error) {
	switch board := a.board.Load(); {
	case req.Copy != "":
		a.cfg.OnCopy(req.Copy)
	case !a.synced.Load():
		err = errors.New("it is starting")
	case req.Report != nil:
		resp.Report, err = a.report(req.Report)
	case req.Release != 0:
		if !a.cfg.Ledger.Release(req.Release) {
			err = errors.New("its hold has expired")
		}
	case req.Upload != nil:
		resp.Upload, err = a.uploads.commands(ctx, req.Upload)
	case req.Steps:
		resp.Steps = a.uploads.steps.Load()
	case req.Base != nil:
		resp.Base, err = a.uploads.base(ctx, req.Base)
	case board == nil:
		a.Trigger()
		err = errors.New("it does not coordinate the archive yet")
	case req.Progress != nil:
		resp.Progress = board.progress(req.Progress)
		resp.Progress.Unproven = !a.writer.Load()
	case req.Flush:
		err = board.awaitRound(ctx, a.Trigger)
		board.with(func() { resp.Progress.Status.Excluded = board.status.Excluded })
	default:
		err = errors.New("it does not know this request")
	}
	return resp, err
}

func (a *Archiver) report(req *reportRequest) (report, error) {
	if req.Hold != 0 && !a.cfg.Ledger.Hold(req.Hold, min(req.Limit, maxHold)) {
		return report{}, errors.New("it is held for another cut")
	}
	r := report{
		LedgerReport: a.cfg.Ledger.Report(req.Since), LagMillis: a.Status().LagMillis, Exclude: a.cfg.Exclude,
		Used: a.cfg.Used(), Writer: a.writer.Load(), Complete: a.completion(),
	}
	if req.Hold == 0 {
		a.uploads.sampleHashes(r.Logs)
	}
	return r, nil
}

// ask calls a broker, which may be this one. It gives up on another broker after the limit, or when that broker dies.
// For an upload, the limit counts from its last progress.
func (a *Archiver) ask(ctx context.Context, to protocol.BrokerID, limit time.Duration, req *request) (resp response, err error) {
	if to == a.cfg.Self {
		resp, err = a.serve(ctx, req)
	} else {
		resp, err = a.call(ctx, to, limit, req)
	}
	if err != nil {
		err = fmt.Errorf("broker %d: %w", to, err)
	}
	return resp, err
}

func (a *Archiver) call(ctx context.Context, to protocol.BrokerID, limit time.Duration, req *request) (resp response, _ error) {
	var cancel context.CancelFunc
	if req.Upload == nil {
		ctx, cancel = context.WithTimeout(ctx, limit)
	} else {
		ctx, cancel = context.WithCancel(ctx)
		go a.watchUpload(ctx, to, limit, cancel)
	}
	defer cancel()
	go func() {
		for wait.For(ctx, roundEvery/2) {
			if !a.cfg.Alive(to) {
				cancel()
			}
		}
	}()
	req.Location, req.KeyID, req.OtherKeyIDs = a.cfg.Location, a.cfg.Archive.KeyID(), a.cfg.Archive.OtherKeyIDs()
	data, err := a.cfg.Call(ctx, to, encode(req))
	if err == nil {
		err = json.Unmarshal(data, &resp)
	}
	if err == nil && resp.Error != "" {
		err = errors.New(resp.Error)
	}
	return resp, err
}

// watchUpload calls abandon once a broker's upload has made no progress for the limit.
func (a *Archiver) watchUpload(ctx context.Context, by protocol.BrokerID, limit time.Duration, abandon func()) {
	defer abandon()
	var steps uint64
	for advanced := time.Now(); time.Since(advanced) < limit && wait.For(ctx, uploadTime); {
		resp, err := a.call(ctx, by, flushLimit, &request{Steps: true})
		if err == nil && resp.Steps != steps {
			steps, advanced = resp.Steps, time.Now()
		}
	}
}

func (a *Archiver) askCoordinator(ctx context.Context, req *request) (response, error) {
	leader := a.cfg.Meta.Leader()
	if leader == 0 {
		return response{}, errors.New("the metadata has no leader")
	}
	return a.ask(ctx, leader, flushLimit, req)
}
