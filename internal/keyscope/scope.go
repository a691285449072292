package keyscope

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Scope is the part of a topic to which limited rules give a client one role. Its errors have CodeForbidden and name the
// permitted prefixes. They do not repeat the client's keys, which are user data and would reach the audit.
type Scope struct {
	use     Use
	granted prefixSet // as the rules name them
	keys    prefixSet // also those of the objects
	replies prefixSet
}

// Use returns what the scope was made for.
func (s *Scope) Use() Use { return s.use }

// String describes the permitted records.
func (s *Scope) String() string {
	var parts []string
	if len(s.granted) > 0 {
		parts = append(parts, "keys that begin with "+s.granted.String())
	}
	if len(s.replies) > 0 {
		parts = append(parts, "correlation IDs that begin with "+s.replies.String())
	}
	return strings.Join(parts, ", and ")
}

func (s *Scope) refuse(what string) error {
	return protocol.Errorf(protocol.CodeForbidden, "%s: the client may %s %s only for %s", what, s.use.Role, s.use.Topic, s)
}

// Covers reports whether s allows everything that other does.
func (s *Scope) Covers(other *Scope) bool {
	return s.keys.covers(other.keys) && s.replies.covers(other.replies)
}

// Explain completes the answer to a question that no unlimited rule allows.
func (s *Scope) Explain(q *wire.ExplainAccess, answer *wire.AccessExplained) {
	answer.Allowed = (q.KeyPrefix != "" || q.ReplyPrefix != "") &&
		(q.KeyPrefix == "" || s.keys.contains([]byte(q.KeyPrefix))) && (q.ReplyPrefix == "" || s.replies.contains([]byte(q.ReplyPrefix)))
	answer.KeyPrefix, answer.ReplyPrefix = s.granted.first(), s.replies.first()
	answer.Reason = fmt.Sprintf("%s may %s %s only for %s", answer.Identity, s.use.Role, s.use.Topic, s)
}

// HasReply reports whether a record has a correlation ID, and all that it has are permitted. Readers differ in which of
// several they use.
func (s *Scope) HasReply(headers []batch.HeaderField) (found bool) {
	for _, h := range headers {
		if h.Key == attr.CorrelationID {
			if found = s.replies.contains(h.Value); !found {
				return false
			}
		}
	}
	return found
}

// CheckRecord returns why a record may not be published.
func (s *Scope) CheckRecord(r *batch.Record) error {
	if !s.keys.contains(r.Key) && !s.HasReply(r.Headers) {
		return s.refuse("a record is not permitted")
	}
	for _, h := range r.Headers {
		if h.Key == attr.OwnsPrefix && !s.keys.contains(h.Value) {
			return s.refuse("a record owns a prefix that is not permitted")
		}
	}
	return nil
}

// Select returns the part of a selection that may be delivered. It narrows filters that are wider than the scope, and
// refuses those of which nothing is permitted or that it cannot narrow.
func (s *Scope) Select(asked *wire.KeySelection) (*wire.KeySelection, error) {
	if asked == nil { // the client may be unable to read sparse batches
		return nil, s.refuse("a key filter is required")
	}
	if err := keyfilter.Validate(asked.Filters...); err != nil {
		return nil, err
	}
	narrowed := *asked
	narrowed.Filters = nil
	if len(asked.Filters) == 0 {
		narrowed.Filters = append(s.keys.filters(wire.FilterPrefix), s.replies.filters(wire.FilterReply)...)
	}
	for _, f := range asked.Filters {
		parts := s.narrow(f)
		if len(parts) == 0 {
			return nil, s.refuse("a key filter is not permitted")
		}
		if narrowed.Filters = append(narrowed.Filters, parts...); len(narrowed.Filters) > protocol.MaxKeyFilters {
			break // Validate refuses them
		}
	}
	return &narrowed, keyfilter.Validate(narrowed.Filters...)
}

func (s prefixSet) filters(kind wire.FilterKind) []wire.KeyFilter {
	filters := make([]wire.KeyFilter, len(s))
	for i, p := range s {
		filters[i] = wire.KeyFilter{Kind: kind, Text: []byte(p)}
	}
	return filters
}

// narrow returns filters that match exactly the permitted records of a valid filter, or none.
func (s *Scope) narrow(f wire.KeyFilter) (parts []wire.KeyFilter) {
	switch {
	case f.Kind == wire.FilterReply:
		return s.replies.intersect(f.Text).filters(f.Kind)
	case s.keys.contains(keyfilter.LiteralPrefix(f)):
		return []wire.KeyFilter{f}
	case f.Kind == wire.FilterPrefix:
		return s.keys.intersect(f.Text).filters(f.Kind)
	case f.Kind != wire.FilterPattern || !bytes.HasSuffix(f.Text, []byte("#")) || bytes.Contains(f.Text, []byte("+")):
		return nil
	}
	// The pattern matches the prefix before its "#", and the key without the last "/", which is not permitted.
	prefix := f.Text[:len(f.Text)-1]
	return slices.DeleteFunc(s.keys.intersect(prefix).filters(wire.FilterPrefix), func(part wire.KeyFilter) bool {
		return len(prefix) == 0 && part.Text[0] == '$' // a leading wildcard does not match these
	})
}

// Read checks a get or a list. It narrows a list that is wider than the scope to the first permitted prefix that has not
// been listed yet, and returns where the list continues after that prefix, or nil if it ends there.
func (s *Scope) Read(r wire.KeyRequest) (narrowed wire.KeyRequest, resume []byte, err error) {
	if s.keys.contains(r.Key) {
		return r, nil, nil
	}
	if r.Op != wire.KeyList {
		return r, nil, s.refuse("the key is not permitted")
	}
	all := s.keys.intersect(r.Key)
	if len(all) == 0 {
		return r, nil, s.refuse("no key with that prefix is permitted")
	}
	rest := all.from(r.From)
	if len(rest) == 0 { // From is beyond all of them, so any of them yields nothing
		rest = all[:1]
	}
	if r.Key = []byte(rest[0]); len(rest) > 1 {
		resume = []byte(rest[1])
	}
	return r, resume, nil
}
