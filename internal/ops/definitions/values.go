package definitions

import (
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/bytesize"
	"github.com/trunkline/trunkline/internal/timetext"
)

// Duration is a number of milliseconds, which is the precision that the cluster stores.
type Duration uint64

func durationOf(d time.Duration) Duration { return Duration(d.Milliseconds()) }

func (d Duration) duration() time.Duration { return time.Duration(d) * time.Millisecond }

// UnmarshalText reads a duration such as 90s or 7d.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := timetext.ParseDuration(string(text))
	if err == nil && (parsed < 0 || parsed > 0 && parsed < time.Millisecond) {
		return errors.New("a duration must be 0 or at least 1ms")
	}
	*d = durationOf(parsed)
	return err
}

var durationUnits = []bytesize.Unit{{Suffix: "d", Size: 86_400_000}, {Suffix: "h", Size: 3_600_000}, {Suffix: "m", Size: 60_000}, {Suffix: "s", Size: 1000}}

// MarshalText uses the largest unit that is exact.
func (d Duration) MarshalText() ([]byte, error) { return inUnits(uint64(d), durationUnits, "ms"), nil }

// Size is a number of bytes.
type Size uint64

// UnmarshalText reads a size such as 4096 or 10GiB.
func (s *Size) UnmarshalText(text []byte) error {
	n, err := bytesize.Parse(string(text))
	*s = Size(n)
	return err
}

// MarshalText uses the largest unit that is exact.
func (s Size) MarshalText() ([]byte, error) { return inUnits(uint64(s), bytesize.Units, "B"), nil }

// inUnits returns the form of n that has the smallest number.
func inUnits(n uint64, units []bytesize.Unit, suffix string) []byte {
	count := n
	for _, u := range units {
		if size := uint64(u.Size); n%size == 0 && n/size < count {
			count, suffix = n/size, u.Suffix
		}
	}
	return fmt.Appendf(nil, "%d%s", count, suffix)
}

// unlessZero returns a pointer to v, or nil for a zero value.
func unlessZero[T comparable](v T) *T {
	if v == *new(T) {
		return nil
	}
	return &v
}

// valueOr returns a declared value, or the current one if it was omitted.
func valueOr[T any](declared *T, current T) T {
	if declared == nil {
		return current
	}
	return *declared
}
