package cluster

import (
	"maps"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// maxCreated bounds how many of its latest topics a client remembers.
	maxCreated = 256
	// creationMemory bounds how long it remembers one, because a recovery can bring a former topic back unannounced.
	creationMemory = time.Minute
)

// createdTopic is a topic that this client has created. A broker that lags may still report a deleted one with the same
// name, which has a lower ID.
type createdTopic struct {
	id         protocol.TopicID
	generation uint32
	at         time.Time
}

// Created makes the client ignore the former topics of a name, so that its next call finds the one that it has created.
func (c *Cluster) Created(t *wire.TopicInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.created, func(_ string, earlier createdTopic) bool { return earlier.id+maxCreated <= t.ID })
	c.created[t.Name] = createdTopic{t.ID, c.site.generation, time.Now()}
	if used := c.topics[t.Name]; used != nil && c.isReplaced(used.info) {
		used.info = nil
		c.renew(*c.image)
	}
}

// isReplaced reports whether this client has created a successor of a topic, which may be nil. Called with mu held.
func (c *Cluster) isReplaced(t *wire.TopicInfo) bool {
	if t == nil {
		return false
	}
	successor := c.created[t.Name]
	return t.ID < successor.id && successor.generation == c.site.generation && time.Since(successor.at) < creationMemory
}
