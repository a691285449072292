package membership

import "errors"

// ErrPermanent matches the errors that every restart would meet again.
var ErrPermanent = errors.New("a restart will not help")

// Permanent makes an error match [ErrPermanent] without changing its text.
func Permanent(err error) error { return permanentError{err} }

type permanentError struct{ error }

func (e permanentError) Unwrap() []error { return []error{e.error, ErrPermanent} }
