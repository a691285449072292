package keyindex

import "github.com/trunkline/trunkline/protocol"

// Config holds the settings that all replicas must apply alike. Zero means no limit.
type Config struct {
	MaxBytes        uint64 // bound on Summary.Bytes, and separately on Summary.TombstoneBytes
	MaxKeys         uint64
	MaxLeases       uint64
	TTLMillis       uint64 // of the records appended from now on that set none
	TombstoneMillis uint64 // how long a tombstone is kept
}

// ConfigSize is the size of an encoded Config.
const ConfigSize = 5 * 8

// Append appends the encoding of c.
func (c *Config) Append(dst []byte) []byte {
	return appendNumbers(dst, c.MaxBytes, c.MaxKeys, c.MaxLeases, c.TTLMillis, c.TombstoneMillis)
}

// ParseConfig decodes the first ConfigSize bytes of b.
func ParseConfig(b []byte) Config {
	return Config{be.Uint64(b), be.Uint64(b[8:]), be.Uint64(b[16:]), be.Uint64(b[24:]), be.Uint64(b[32:])}
}

// Summary describes an index. The index and the partition's checkpoint each have a copy, so one can be checked against
// the other.
type Summary struct {
	Compacted bool // the partition has an index
	Config

	Next       protocol.Offset // the index reflects the log below this offset
	Purged     protocol.Offset // tombstones below this offset have been dropped, and no others
	Keys       uint64          // keys that have a value
	Tombstones uint64
	Leases     uint64
	Bytes      uint64 // size of the latest records of all keys that have a value
	Digest     uint64 // sum of a hash of each latest record, by which replicas are compared

	TombstoneBytes uint64

	expiredTo                uint64 // there are no e rows before this time
	pendingFirst, pendingEnd uint64 // numbers of the p rows
}

// SummarySize is the size of an encoded Summary.
const SummarySize = ConfigSize + 11*8

// Append appends the encoding of s.
func (s *Summary) Append(dst []byte) []byte {
	return appendNumbers(s.Config.Append(dst), uint64(s.Next), uint64(s.Purged), s.Keys, s.Tombstones, s.Leases, s.Bytes, s.Digest,
		s.expiredTo, s.pendingFirst, s.pendingEnd, s.TombstoneBytes)
}

// ParseSummary decodes what Append wrote.
func ParseSummary(b []byte) (Summary, error) {
	if len(b) != SummarySize {
		return Summary{}, ErrDamaged
	}
	n := func(i int) uint64 { return be.Uint64(b[ConfigSize+8*i:]) }
	return Summary{
		Compacted: true, Config: ParseConfig(b), Next: protocol.Offset(n(0)), Purged: protocol.Offset(n(1)),
		Keys: n(2), Tombstones: n(3), Leases: n(4), Bytes: n(5), Digest: n(6), expiredTo: n(7), pendingFirst: n(8), pendingEnd: n(9),
		TombstoneBytes: n(10),
	}, nil
}

// count adds an entry to the totals if sign is 1, and subtracts it if sign is -1.
func (s *Summary) count(e *Entry, sign int) {
	by := uint64(sign) // the sums wrap around
	s.Digest += by * (2*uint64(e.Offset) + 1) * (uint64(e.crc)<<32 | e.size)
	if e.Deleted {
		s.Tombstones += by
		s.TombstoneBytes += by * e.size
		return
	}
	s.Keys += by
	s.Bytes += by * e.size
}
