package kafka

import (
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// decode decodes what follows the correlation ID of a request. Byte fields of the result point into body.
func (a *api) decode(version int16, body []byte) (kmsg.Request, error) {
	req := kmsg.RequestForKey(a.key)
	req.SetVersion(version)
	b := kbin.Reader{Src: body}
	b.Span(max(0, int(b.Int16()))) // the client ID
	if req.IsFlexible() {
		for n := b.Uvarint(); n > 0 && b.Ok(); n-- {
			b.Uvarint()
			b.Span(int(b.Uvarint()))
		}
	}
	if err := b.Complete(); err != nil {
		return nil, err
	}
	return req, req.ReadFrom(b.Src)
}
