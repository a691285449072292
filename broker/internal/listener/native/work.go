package native

import (
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// work serves a work stream, on which messages go out and their outcomes come in.
func (c *conn) work(st *stream, body []byte) (err error) {
	var open wire.WorkOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	grant, err := c.principal.Work(open)
	if err != nil {
		return err
	}
	defer func() { grant.Close(err) }()
	if open.Broker != c.srv.cfg.Self {
		return c.openAt(open.Broker, st, protocol.KindWorkOpen, body)
	}
	return openHere(c, st, grant, func(worker *backend.Worker) error {
		defer worker.Close()
		if err := st.writeFrame(protocol.KindWorkOpenOK, &worker.Opened); err != nil {
			return err
		}
		c.runStream(st, workerRecipient{worker}, func() error { return c.readWorker(st, worker) })
		return nil
	})
}

type workerRecipient struct{ *backend.Worker }

func (r workerRecipient) fill(s *framesink.Sink) error { return r.Fill(s) }

// readWorker takes the worker's frames until the stream ends or breaks a rule.
func (c *conn) readWorker(st *stream, worker *backend.Worker) error {
	r := frame.NewReader(st)
	r.Only(protocol.KindSettle)
	for {
		_, body, err := r.Next()
		if err != nil {
			return err
		}
		c.heard.Store(true)
		var m wire.Settle
		if err := m.Decode(body); err != nil {
			return err
		}
		if err := worker.Settle(c.ctx, &m); err != nil {
			return err
		}
	}
}
