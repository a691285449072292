package console

import (
	"errors"
	"net/http"

	"github.com/trunkline/trunkline/internal/forwarded"
	"github.com/trunkline/trunkline/protocol"
)

// audit reports a request that may change something, or that was refused. The brokers see only the console's own address.
func (c *Console) audit(r *http.Request, s *pooledClient, err error) {
	if c.cfg.Audit == nil {
		return
	}
	var identity string
	if s != nil {
		if who, err := s.identity(r.Context()); err == nil {
			identity = who.Identity
		}
	}
	if errors.As(err, &badRequest{}) {
		err = protocol.Errorf(protocol.CodeInvalidRequest, "%v", err)
	}
	c.cfg.Audit(identity, forwarded.ClientAddr(r, c.cfg.TrustedProxies), r.Method+" "+r.URL.Path, err)
}
