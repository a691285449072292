package meta

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// DeleteTopic deletes a topic and returns its ID. Deleting an ID that is deleted already succeeds.
func (s *Service) DeleteTopic(ctx context.Context, r wire.DeleteTopic) (protocol.TopicID, error) {
	if err := topicrules.CheckDelete(&r); err != nil {
		return 0, err
	}
	if err := s.checkArchived(ctx, r); err != nil {
		return 0, err
	}
	res, err := s.change(ctx, &command{remove: &removeTopic{request: randomID(), DeleteTopic: wire.DeleteTopic{Name: r.Name, ID: r.ID}}})
	return protocol.TopicID(res.a), err
}

type deletionBatchKey struct{}

// deletionBatch holds the result of Config.BeforeDelete.
type deletionBatch struct {
	once     sync.Once
	excluded []string
	err      error
}

// WithDeletionBatch returns a context for a request that deletes several topics within one deadline. Only its first
// deletion waits for Config.BeforeDelete.
func WithDeletionBatch(ctx context.Context) context.Context {
	return context.WithValue(ctx, deletionBatchKey{}, new(deletionBatch))
}

// checkArchived refuses a deletion that the archive could not undo.
func (s *Service) checkArchived(ctx context.Context, r wire.DeleteTopic) error {
	if s.cfg.BeforeDelete == nil {
		return nil
	}
	batch, ok := ctx.Value(deletionBatchKey{}).(*deletionBatch)
	if !ok {
		batch = new(deletionBatch)
	}
	batch.once.Do(func() { batch.excluded, batch.err = s.cfg.BeforeDelete(ctx) })
	if r.Unarchived || batch.err == nil && len(batch.excluded) == 0 {
		return nil
	}
	if err := s.Sync(ctx); err != nil { // A cluster that cannot delete anything must say that instead.
		return err
	}
	t, exists := s.Image().TopicNamed(r.Name)
	if r.ID != 0 {
		t, exists = s.Image().Topic(r.ID)
	}
	reason := batch.err
	if exists && slices.Contains(batch.excluded, t.Name) {
		reason = errors.New("some of its partitions are unavailable")
	}
	if !exists || reason == nil {
		return nil
	}
	return protocol.Errorf(protocol.CodeInUse, "the archive may lack the last changes of topic %s, so its deletion could not be undone (%v): "+
		"try again later, or run `trunkline topic delete --unarchived`", t.Name, reason)
}
