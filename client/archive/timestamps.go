package archive

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/client"
)

// restoreTimeout bounds the attempt to turn LogAppendTime on again, which is made even if the import was cancelled.
const restoreTimeout = 10 * time.Second

// suspendLogAppendTime turns LogAppendTime off, so that the imported records keep the times that the exported topic
// gave them, and reports whether it did. If the timestamps will be replaced instead, it warns.
func suspendLogAppendTime(ctx context.Context, a *client.Admin, m *Manifest, t *client.Topic, o *ImportOptions) bool {
	if !t.Config.LogAppendTime {
		return false
	}
	why := "the exported topic did not"
	if m.Topic.LogAppendTime {
		_, err := a.AlterTopic(ctx, t.Name, client.TopicChange{LogAppendTime: new(false)})
		if err == nil {
			return true
		}
		why = fmt.Sprintf("it cannot be turned off (%v)", err)
	}
	o.warn("%s uses LogAppendTime and %s, so the records get the time of the import as their timestamps", t.Name, why)
	return false
}

func restoreLogAppendTime(ctx context.Context, a *client.Admin, topic string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreTimeout)
	defer cancel()
	if _, err := a.AlterTopic(ctx, topic, client.TopicChange{LogAppendTime: new(true)}); err != nil {
		return fmt.Errorf("LogAppendTime is still off; run `trunkline topic alter %s --log-append-time`: %w", topic, err)
	}
	return nil
}
