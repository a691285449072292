package mqtt

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol"
)

// The reasons for the end of a connection that have no reason code. They are values of a metric's label.
const (
	reasonClient    = "disconnect"
	reasonNetwork   = "connection_lost"
	reasonLimit     = "max_connections"
	reasonTLS       = "tls"
	reasonWebSocket = "websocket"
	reasonStalled   = "stalled"
	reasonPanic     = "panic"
)

// failure is a cause of a connection's end that the client is not told. One that it is told is a *packet.Error.
type failure struct {
	reason string
	error
}

func failf(reason, format string, args ...any) *failure {
	return &failure{reason, fmt.Errorf(format, args...)}
}

var errDisconnected = failf(reasonClient, "the client has sent DISCONNECT")

// refusal translates an error of the backend that a repetition would get too. It returns nil for any other error. A code
// that is not retryable does not suffice: a topic that was deleted is created again, for example.
func refusal(err error) *packet.Error {
	e, code := backend.AsError(err), packet.ImplementationError
	switch e.Code {
	case protocol.CodeForbidden:
		code = packet.NotAuthorised
	case protocol.CodeInvalidName:
		code = packet.TopicNameInvalid
	case protocol.CodeLimitExceeded:
		code = packet.QuotaExceeded
	case protocol.CodeRecordTooLarge, protocol.CodeInvalidRequest, protocol.CodeTopicExists, protocol.CodeUnsupported:
	default:
		return nil
	}
	return &packet.Error{Code: code, Text: e.Message}
}

// interruption translates an error of the backend that ends a connection.
func interruption(err error) *packet.Error {
	if refused := refusal(err); refused != nil {
		return refused
	}
	why := &packet.Error{Code: packet.ServerBusy, Text: backend.AsError(err).Message}
	if errors.Is(err, backend.ErrSessionTakenOver) {
		why.Code = packet.SessionTakenOver
	} else if errors.Is(err, backend.ErrSessionDeleted) {
		why.Code = packet.AdministrativeAction
	}
	return why
}

// reasonString returns the property that explains a reason code.
func reasonString(text string) packet.Properties {
	text = strings.ToValidUTF8(strings.ReplaceAll(text[:min(len(text), maxReasonBytes)], "\x00", ""), "")
	return packet.Properties{{ID: packet.ReasonString, Data: []byte(text)}}
}
