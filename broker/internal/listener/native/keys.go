package native

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// keys serves a key stream. The stream's own goroutine reads requests, and another one writes the responses.
func (c *conn) keys(st *stream, body []byte) error {
	var open wire.KeyOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	authorize := func() (*backend.Grant[*backend.KeyStream], error) { return c.principal.Keys(open) }
	return onLeader(c, st, protocol.KindKeyOpen, body, authorize, func(keys *backend.KeyStream) error {
		defer keys.Close()
		if err := st.writeFrame(protocol.KindKeyOpenOK, &keys.Opened); err != nil {
			return err
		}
		c.runStream(st, keyRecipient{keys}, func() error { return c.readKeyRequests(st, keys) })
		return nil
	})
}

type keyRecipient struct{ *backend.KeyStream }

func (r keyRecipient) fill(s *framesink.Sink) error { return r.Fill(s) }

// readKeyRequests passes on the client's requests until the stream ends or breaks a rule.
func (c *conn) readKeyRequests(st *stream, keys *backend.KeyStream) error {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	defer context.AfterFunc(st.Context(), cancel)() // a request may be waiting for responses that can no longer be written
	r := frame.NewReader(st)
	r.Only(protocol.KindKeyRequest)
	var m wire.KeyRequest
	for {
		_, body, err := r.Next()
		if err != nil {
			return err
		}
		c.heard.Store(true)
		if err := m.Decode(body); err != nil {
			return err
		}
		if err := keys.Request(ctx, &m); err != nil {
			return err
		}
	}
}
