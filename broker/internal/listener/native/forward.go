package native

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// forward has a request answered by the broker that it is for. That one judges the client's rights, and writes the audit.
func (c *conn) forward(st *stream, body []byte) error {
	var m wire.Forward
	if err := m.Decode(body); err != nil {
		return err
	}
	if m.Broker == c.srv.cfg.Self {
		return c.request(st, m.Request)
	}
	ctx, cancel := c.openContext(st, leaderWait)
	defer cancel()
	done, err := c.acquireRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	up, response, err := c.reach(ctx, m.Broker, protocol.KindRequest, m.Request)
	if err != nil {
		return err
	}
	up.Release()
	if err := st.write(response); err != nil {
		return err
	}
	st.end(protocol.CodeClosing)
	return nil
}
