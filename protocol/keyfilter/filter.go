// Package keyfilter validates key filters, matches records against them, and compares the sets of keys that they match.
//
// Patterns follow MQTT. Levels are separated by "/" and may be empty. The level "+" matches exactly one level. A final
// level "#" matches any number of levels, including none, so "a/#" also matches "a". Both characters are allowed only
// as whole levels. A pattern that begins with a wildcard does not match a key that begins with "$".
//
// The package does no I/O and starts no goroutines.
package keyfilter

import (
	"bytes"
	"crypto/rand"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// filterOverhead is at least the size of an encoded filter without its text.
	filterOverhead = 8
	// MaxBytes bounds the size of the filters of one stream, each of which counts as its text plus 8 bytes. It leaves
	// room for the other fields of a wire.ConsumeOpen.
	MaxBytes = protocol.MaxConsumeOpenBytes - 4<<10
)

// Validate returns a *protocol.Error if any of the filters is malformed, or if one stream cannot have them all.
func Validate(filters ...wire.KeyFilter) error {
	if len(filters) > protocol.MaxKeyFilters {
		return protocol.Errorf(protocol.CodeLimitExceeded, "there are %d key filters, but at most %d are allowed", len(filters), protocol.MaxKeyFilters)
	}
	for _, f := range filters {
		switch {
		case f.Kind > wire.FilterReply:
			return protocol.Errorf(protocol.CodeUnsupported, "key filter %.64q has the unknown kind %d", f.Text, f.Kind)
		case len(f.Text) > protocol.MaxKeyBytes:
			return protocol.Errorf(protocol.CodeInvalidRequest, "key filter %.64q has %d bytes, but at most %d are allowed",
				f.Text, len(f.Text), protocol.MaxKeyBytes)
		case f.Kind == wire.FilterPattern && !validPattern(f.Text):
			return protocol.Errorf(protocol.CodeInvalidRequest,
				`key pattern %.64q is invalid: it must not be empty, "+" must be a whole level, and "#" must be the whole last level`, f.Text)
		}
	}
	if size := Size(filters...); size > MaxBytes {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the key filters take %d bytes, but at most %d are allowed", size, MaxBytes)
	}
	return nil
}

// Size returns an upper bound on the encoded size of filters.
func Size(filters ...wire.KeyFilter) (size int) {
	for _, f := range filters {
		size += len(f.Text) + filterOverhead
	}
	return size
}

func validPattern(p []byte) bool {
	for i, c := range p {
		last := i == len(p)-1
		if (c == '+' || c == '#') && (i > 0 && p[i-1] != '/' || !last && (c == '#' || p[i+1] != '/')) {
			return false
		}
	}
	return len(p) > 0
}

// nothingPrefix begins the key of [Nothing].
const nothingPrefix = "$nothing/"

// Nothing returns a filter for a random key that nobody uses. A stream that is to deliver no records needs it, because
// no filters mean all records.
func Nothing() wire.KeyFilter {
	return wire.KeyFilter{Kind: wire.FilterExact, Text: []byte(nothingPrefix + rand.Text())}
}

// IsNothing reports whether a filter has the form of [Nothing].
func IsNothing(f wire.KeyFilter) bool {
	return f.Kind == wire.FilterExact && bytes.HasPrefix(f.Text, []byte(nothingPrefix))
}

// LiteralPrefix returns the longest prefix of all keys that a valid filter matches. It is "a" for the pattern "a/#",
// and empty for a reply filter, which does not look at the key. The result aliases f.Text.
func LiteralPrefix(f wire.KeyFilter) []byte { return Cover(f)[0].Text }

// Cover returns one or two exact or prefix filters that together match every key that a valid filter can match. It is
// narrower than LiteralPrefix: the pattern "a/#" is covered by the key "a" and the prefix "a/". The results alias
// f.Text.
func Cover(f wire.KeyFilter) []wire.KeyFilter {
	if f.Kind == wire.FilterReply {
		return []wire.KeyFilter{{Kind: wire.FilterPrefix}}
	}
	if f.Kind != wire.FilterPattern {
		return []wire.KeyFilter{f}
	}
	i := bytes.IndexAny(f.Text, "+#")
	switch {
	case i < 0:
		return []wire.KeyFilter{{Kind: wire.FilterExact, Text: f.Text}}
	case i > 0 && f.Text[i] == '#':
		return []wire.KeyFilter{{Kind: wire.FilterExact, Text: f.Text[:i-1]}, {Kind: wire.FilterPrefix, Text: f.Text[:i]}}
	}
	return []wire.KeyFilter{{Kind: wire.FilterPrefix, Text: f.Text[:i]}}
}
