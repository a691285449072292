package leaderclient

import (
	"context"
	"io"

	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// WorkStream is a worker's end of a work stream. One goroutine reads the broker's frames, and another calls the other methods.
type WorkStream interface {
	io.Reader
	Settle(*wire.Settle) error
	// Leave ends the worker's side. The broker then takes back what the worker holds, and ends its own side.
	Leave()
	Close()
}

// Work opens a work stream, which ends with ctx, on the other broker that the request names. It does not retry.
func (c *Client) Work(ctx context.Context, o *wire.WorkOpen) (WorkStream, error) {
	up, err := c.streams.begin(ctx, o.Broker, protocol.KindWorkOpen, o, protocol.KindWorkOpenOK, &wire.WorkOpenOK{})
	if err != nil {
		return nil, err
	}
	return workStream{up, context.AfterFunc(ctx, up.Release)}, nil
}

type workStream struct {
	up     *relay.Stream
	unlink func() bool
}

func (s workStream) Read(b []byte) (int, error) { return s.up.Read(b) }

func (s workStream) Settle(m *wire.Settle) error {
	_, err := s.up.Write(wire.AppendFrame(nil, protocol.KindSettle, m))
	return err
}

func (s workStream) Leave() { _ = s.up.Close() } // if it fails, so does Read

func (s workStream) Close() {
	s.unlink()
	s.up.Release()
}
