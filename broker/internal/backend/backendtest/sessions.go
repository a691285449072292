package backendtest

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// HostSessions adds the sessions topic, all of whose partitions this broker leads.
func (c *Cluster) HostSessions() {
	c.hostInternal(SessionsTopicID, protocol.SessionsTopic, sessionstore.Partitions)
}

// idleConn is a connection that ignores its session.
type idleConn struct{}

func (idleConn) Mapping() backend.SessionMapping { return nil }

func (idleConn) Wake()       {}
func (idleConn) Evict(error) {}

func openSessionWithWill(ctx context.Context, p *backend.Principal) error {
	will := &backend.Will{Topic: "t", Record: batch.Record{Key: []byte("will")}}
	s, err := p.OpenSession(ctx, backend.SessionOptions{ID: "device", Will: will}, idleConn{})
	if err == nil {
		s.Close(false, 0)
	}
	return err
}
