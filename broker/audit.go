package broker

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/auth/audit"
	"github.com/trunkline/trunkline/protocol/wire"
)

// AuditHTTP records an audit event for a request to a handler of the admin port, such as the console. The handler acts
// through a client that has the broker's own address, so only this event shows the user's address. Pass a nil err if
// the request succeeded.
func (b *Broker) AuditHTTP(identity, remote, request string, err error) {
	if b.Standby() {
		return
	}
	e := &audit.Event{Time: b.detector.Now(), Identity: identity, Remote: remote, Action: "http", Target: fmt.Sprintf("%.512s", request), Result: audit.OK}
	if err != nil {
		failure := wire.ErrorFrom(err)
		e.Result, e.Reason = failure.Code.String(), fmt.Sprintf("%.512s", failure.Message)
	}
	b.audit.Record(e)
}

// createAuditTopic creates the topic of auth.audit_topic.
func (b *Broker) createAuditTopic(ctx context.Context) error {
	replicas := min(3, len(b.meta.Image().Brokers()))
	return b.meta.CreateManagedTopic(ctx, wire.CreateTopic{Name: b.cfg.Auth.AuditTopic, Partitions: 1, Replicas: uint32(replicas)})
}
