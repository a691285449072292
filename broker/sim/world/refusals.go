package world

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
)

// deleteTopic accepts a loss in the archive if it must. The model decides whether the brokers had a reason to ask.
func (w *world) deleteTopic(ctx context.Context, admin *client.Admin, name string) error {
	began := w.now()
	err := admin.DeleteTopic(ctx, name)
	if !errors.Is(err, client.ErrInUse) {
		return err
	}
	w.noteUnarchived(model.Span{From: began, To: w.now()}, err)
	return admin.DeleteUnarchivedTopic(ctx, name)
}

func (w *world) noteUnarchived(s model.Span, refusal error) {
	w.update(func() {
		w.history.Unarchived = append(w.history.Unarchived, model.Unarchived{Span: s, Refusal: refusal.Error()})
	})
}

// nearestMoment returns the time that the operator takes instead, if the error says that the archive lacks a moment.
func (w *world) nearestMoment(err error) (_ time.Duration, refused bool) {
	refusal, refused := errors.AsType[*archive.MomentError](err)
	if !refused || errors.Is(err, archive.ErrPruned) {
		return 0, false
	}
	asked := refusal.Asked.Sub(w.began)
	w.noteUnarchived(model.Span{From: asked, To: asked + archive.IdleEvery + 10*time.Second}, refusal)
	return cmp.Or(refusal.Later, refusal.Earlier).Sub(w.began), true
}

// outdatedAt returns the partitions that the last cut up to a time leaves out.
func (w *world) outdatedAt(a *archive.Archive, seq uint64, at time.Duration) (outdated []model.Outdated) {
	s, err := a.State(w.ctx, seq)
	for err == nil && w.timeOf(s.Cut.TimeMs) > at && s.Cut.Seq > 1 {
		s, err = a.State(w.ctx, s.Cut.Seq-1)
	}
	if err != nil {
		return nil
	}
	for _, g := range s.Groups {
		if g.Excluded {
			outdated = append(outdated, model.Outdated{Topic: g.Topic, Partition: int(g.Partition), Since: w.timeOf(g.ExcludedMs)})
		}
	}
	return outdated
}
