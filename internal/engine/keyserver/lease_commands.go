package keyserver

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// grant proposes a client's lease. The commit confirms the leadership.
func (l *leader) grant(s *Stream, r request) {
	e, err := l.leases.beginGrant(r.Lease, r.TTLMillis, s.leaseUser(&r))
	if err != nil {
		r.err = err
		s.awaitRound(&r)
		return
	}
	l.p.ProposeIn(l.lost, state.LeaseGrant(e.Lease), false, func(_ state.Result, err error) {
		l.leases.endGrant(e, err != nil && wire.ErrorFrom(err).Code.Outcome() == protocol.Unknown)
		r.err = err
		s.ready(&r)
	})
}

// revoke proposes the end of a client's lease. If that fails and the client does not retry, the lease expires.
func (l *leader) revoke(s *Stream, r request) {
	e, final, err := l.leases.beginRevoke(r.Lease, s.leaseUser(&r))
	if e == nil {
		r.err = err
		s.awaitRound(&r)
		return
	}
	l.p.ProposeIn(l.lost, state.LeaseRevoke(e.ID), false, func(_ state.Result, err error) {
		if err == nil && final {
			l.leases.revoked(e)
		}
		r.err = err
		s.ready(&r)
	})
}
