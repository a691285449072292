package kafkadiff

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const maxResponseBytes = 64 << 20

var (
	errClosed   = errors.New("the connection was closed")
	errNoAnswer = errors.New("no answer")
)

// conn sends requests exactly as they are. A client library would choose versions, retry, and split them.
type conn struct {
	addr, clientID string
	patience       time.Duration
	socket         net.Conn // nil until the first request, and after a failure
}

func (c *conn) close() {
	if c.socket != nil {
		c.socket.Close()
		c.socket = nil
	}
}

// request fills in resp.
func (c *conn) request(ctx context.Context, req kmsg.Request, resp kmsg.Response) (err error) {
	if c.socket == nil {
		if c.socket, err = new(net.Dialer).DialContext(ctx, "tcp", c.addr); err != nil {
			return err
		}
	}
	socket := c.socket
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	socket.SetDeadline(time.Now().Add(c.patience))
	body, err := c.exchange(kmsg.NewRequestFormatter(kmsg.FormatterClientID(c.clientID)).AppendRequest(nil, req, 1))
	if err != nil {
		if c.close(); errors.Is(err, os.ErrDeadlineExceeded) {
			return errNoAnswer
		}
		return errClosed
	}
	header := kbin.Reader{Src: body}
	if header.Int32(); resp.IsFlexible() {
		kmsg.SkipTags(&header)
	}
	if err := resp.ReadFrom(header.Src); err != nil {
		return fmt.Errorf("malformed response: %w", err)
	}
	return nil
}

func (c *conn) exchange(request []byte) ([]byte, error) {
	if _, err := c.socket.Write(request); err != nil {
		return nil, err
	}
	var size [4]byte
	if _, err := io.ReadFull(c.socket, size[:]); err != nil {
		return nil, err
	}
	body := make([]byte, min(binary.BigEndian.Uint32(size[:]), maxResponseBytes))
	_, err := io.ReadFull(c.socket, body)
	return body, err
}
