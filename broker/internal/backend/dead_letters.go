package backend

import (
	"cmp"
	"context"
	"errors"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
)

// defaultDeadLetters implements [queue.DefaultDeadLetters].
type defaultDeadLetters struct{ b *Backend }

// Enabled is also true in a new cluster that is about to reach the level.
func (d defaultDeadLetters) Enabled() bool {
	return !errors.Is(d.b.requireDefaultDeadLetters(), &protocol.Error{Code: protocol.CodeUnsupported})
}

func (b *Backend) requireDefaultDeadLetters() error {
	return b.cfg.requireLevel(meta.LevelRelease05, "default dead-letter topics and the setting "+protocol.DropDeadLetters)
}

func (d defaultDeadLetters) Create(ctx context.Context, source protocol.TopicID) error {
	t, err := d.b.cfg.Topic(source)
	if err != nil {
		return err
	}
	config := topicrules.DefaultDeadLetterConfig()
	if room, limited := d.b.tables.Table().RoomFor(t.Name, d.b.inventory()); limited {
		config = d.b.fitQuota(config, min(cmp.Or(t.Config.RetentionBytes, config.RetentionBytes), config.RetentionBytes), room/2)
	}
	_, err = d.b.ensureTopic(ctx, protocol.DefaultDeadLetterTopic(t.Name), 1, config)
	return err
}

// deadLetterSource returns the topic for whose dead letters the brokers have created the one with a name, or "".
func (b *Backend) deadLetterSource(name string) string {
	if b.cfg.Subscriptions == nil {
		return ""
	}
	if source, ok := b.cfg.Subscriptions.Image().DeadLetterSource(name); ok {
		return source.Name
	}
	return ""
}

// checkDefaultDeadLetters refuses to copy the jobs of a topic to where a wildcard would reveal them to somebody else.
func (b *Backend) checkDefaultDeadLetters(source, to string) error {
	belongs := b.deadLetterSource(to) != "" || b.cfg.Meta.Metadata().Topic(to) == nil
	identity := b.tables.Table().ReaderOfCopyOnly(source, to, belongs)
	if identity == "" {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "a wildcard lets %s read their default topic %s, but not %s: "+
		"name another dead-letter topic in the policy", identity, to, source)
}
