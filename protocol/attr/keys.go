package attr

import (
	"math"
	"slices"
	"strconv"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// The headers that a compacted topic acts on. Numbers are decimal.
const (
	IfRevision   = Prefix + "if-revision"   // reject the batch unless the key has this revision; 0 requires no value
	TTL          = Prefix + "ttl"           // delete the key this many milliseconds after the append
	Lease        = Prefix + "lease"         // delete the key when this lease ends; reject the batch if it has ended
	ReleaseLease = Prefix + "release-lease" // end this lease but keep its keys; reject the batch if it has ended
	OwnsPrefix   = Prefix + "owns-prefix"   // delete the keys with this prefix when this record is superseded
)

// DeletedBy is the header of a tombstone that the brokers wrote. Its value is "ttl", "lease" or "owner".
const DeletedBy = Prefix + "deleted-by"

// MaxTTLMillis is the longest time to live, about a hundred years.
const MaxTTLMillis = 100 * 365 * 24 * 3600 * 1000

// KeyOptions holds what the headers of a record ask of a compacted topic.
type KeyOptions struct {
	Conditional  bool // IfRevision is set
	IfRevision   protocol.Revision
	TTLMillis    int64
	Lease        protocol.LeaseID
	ReleaseLease protocol.LeaseID
	OwnsPrefix   []byte
}

// MayBeRejected reports whether the record's fate depends on the state of the partition.
func (o *KeyOptions) MayBeRejected() bool {
	return o.Conditional || o.Lease != 0 || o.ReleaseLease != 0
}

// ParseKeyOptions reads the options from a record's headers. If a header is repeated, the last one wins. A malformed one
// is an error, because ignoring a condition would overwrite a value. Replicas must agree on the result, so the rules
// cannot change without a new level.
func ParseKeyOptions(headers []batch.HeaderField) (o KeyOptions, err error) {
	for _, h := range headers {
		within := func(least, most uint64) uint64 {
			n, parseErr := strconv.ParseUint(string(h.Value), 10, 64)
			if parseErr != nil || n < least || n > most {
				err = protocol.Errorf(protocol.CodeInvalidRequest, "header %s is %.32q, but must be a number from %d to %d", h.Key, h.Value, least, most)
			}
			return n
		}
		switch h.Key {
		case IfRevision:
			o.Conditional, o.IfRevision = true, protocol.Revision(within(0, math.MaxUint64))
		case TTL:
			o.TTLMillis = int64(within(1, MaxTTLMillis))
		case Lease:
			o.Lease = protocol.LeaseID(within(1, math.MaxUint64))
		case ReleaseLease:
			o.ReleaseLease = protocol.LeaseID(within(1, math.MaxUint64))
		case OwnsPrefix:
			if o.OwnsPrefix = h.Value; len(h.Value) == 0 || len(h.Value) > protocol.MaxKeyBytes {
				err = protocol.Errorf(protocol.CodeInvalidRequest, "header %s must have 1 to %d bytes", h.Key, protocol.MaxKeyBytes)
			}
		}
	}
	return o, err
}

// Set returns headers with any existing key options replaced by these. It does not modify headers.
func (o *KeyOptions) Set(headers []batch.HeaderField) []batch.HeaderField {
	headers = slices.DeleteFunc(slices.Clone(headers), func(h batch.HeaderField) bool {
		return h.Key == IfRevision || h.Key == TTL || h.Key == Lease || h.Key == ReleaseLease || h.Key == OwnsPrefix
	})
	add := func(key string, n uint64, set bool) {
		if set {
			headers = append(headers, batch.HeaderField{Key: key, Value: strconv.AppendUint(nil, n, 10)})
		}
	}
	add(IfRevision, uint64(o.IfRevision), o.Conditional)
	add(TTL, uint64(o.TTLMillis), o.TTLMillis != 0)
	add(Lease, uint64(o.Lease), o.Lease != 0)
	add(ReleaseLease, uint64(o.ReleaseLease), o.ReleaseLease != 0)
	if o.OwnsPrefix != nil {
		headers = append(headers, batch.HeaderField{Key: OwnsPrefix, Value: o.OwnsPrefix})
	}
	return headers
}
