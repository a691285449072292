package backend

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// minDeadLetterRetention leaves an operator time to act, even if the source keeps its records only briefly. It is the
// longest retention of SQS.
const minDeadLetterRetention = 14 * 24 * time.Hour

// defaultDeadLetters implements [queue.DefaultDeadLetters].
type defaultDeadLetters struct{ b *Backend }

func (d defaultDeadLetters) Enabled() bool { return d.b.requireDefaultDeadLetters() == nil }

func (b *Backend) requireDefaultDeadLetters() error {
	return b.cfg.requireLevel(meta.LevelRelease05, "default dead-letter topics and the setting "+protocol.DropDeadLetters)
}

func (d defaultDeadLetters) Create(ctx context.Context, source protocol.TopicID) error {
	t, err := d.b.cfg.Topic(source)
	if err != nil {
		return err
	}
	name, config := protocol.DefaultDeadLetterTopic(t.Name), wire.TopicConfig{DefaultPartitioner: true}
	if invalid := topicrules.CheckName("dead-letter topic", name); invalid != nil {
		return invalid
	}
	if t.Config.RetentionMillis > 0 {
		config.RetentionMillis = max(t.Config.RetentionMillis, uint64(minDeadLetterRetention.Milliseconds()))
	}
	_, err = d.b.ensureChargedTopic(ctx, name, 1, config)
	return err
}

// checkDefaultDeadLetters refuses to copy the jobs of a topic to where a wildcard would reveal them to somebody else.
func (b *Backend) checkDefaultDeadLetters(source, to string) error {
	identity := b.tables.Table().ReaderOfCopyOnly(source, to)
	if identity == "" {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "a wildcard lets %s read their default topic %s, but not %s: "+
		"name another dead-letter topic in the policy", identity, to, source)
}
