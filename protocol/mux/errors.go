package mux

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"reflect"

	"github.com/trunkline/trunkline/protocol"
)

// ErrLost is wrapped by every error that reports the end of a session.
var ErrLost = errors.New("the connection is lost")

var (
	errWriteClosed = errors.New("write to a closed stream")
	errIdle        = errors.New("nothing was received for too long")
	errProtocol    = errors.New("the peer violated the yamux protocol")
)

// CloseError reports that a session was closed on purpose.
type CloseError struct {
	Code   protocol.Code
	Reason string
	Remote bool // the peer closed it
}

func (e *CloseError) Error() string {
	return fmt.Sprintf("the connection was closed (%v): %s", e.Code, e.Reason)
}

// Unwrap returns [ErrLost].
func (e *CloseError) Unwrap() error { return ErrLost }

// ResetError reports that either side gave a stream up.
type ResetError struct{ Code protocol.Code }

func (e *ResetError) Error() string { return "the stream was reset: " + e.Code.String() }

// lost keeps only the text of a cause, because an EOF or a timeout would mean something else to the reader of a stream.
// An alert stays visible: with TLS 1.3, a client learns after its handshake that its certificate was refused.
func lost(cause error) error {
	if alert, ok := RemoteAlert(cause); ok {
		return fmt.Errorf("%w: remote error: %w", ErrLost, alert)
	}
	return fmt.Errorf("%w: %s", ErrLost, cause.Error())
}

// RemoteAlert returns the TLS alert with which the peer ended a connection. Over TCP, package tls reports it only with
// an unexported type.
func RemoteAlert(err error) (tls.AlertError, bool) {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		if v := reflect.ValueOf(op.Err); v.Kind() == reflect.Uint8 {
			return tls.AlertError(v.Uint()), true
		}
	}
	return 0, false
}
