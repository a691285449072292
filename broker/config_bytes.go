package broker

import (
	"strconv"

	"github.com/trunkline/trunkline/internal/bytesize"
)

// Bytes is a size in bytes. In a configuration it may have a binary unit (KiB, MiB, GiB, TiB) or a decimal unit (kB,
// MB, GB, TB). The B may be left out, and the number may have a fraction.
type Bytes int64

// ParseBytes parses a size with an optional unit, such as "64MiB".
func ParseBytes(s string) (Bytes, error) {
	n, err := bytesize.Parse(s)
	return Bytes(n), err
}

// UnmarshalText implements encoding.TextUnmarshaler, which the YAML decoder uses.
func (b *Bytes) UnmarshalText(text []byte) error {
	v, err := ParseBytes(string(text))
	if err == nil {
		*b = v
	}
	return err
}

// String returns the size in the largest binary unit that divides it.
func (b Bytes) String() string {
	for _, u := range bytesize.Units[:4] {
		if b != 0 && int64(b)%u.Size == 0 {
			return strconv.FormatInt(int64(b)/u.Size, 10) + u.Suffix
		}
	}
	return strconv.FormatInt(int64(b), 10)
}

// MarshalYAML encodes the size with its unit.
func (b Bytes) MarshalYAML() (any, error) { return b.String(), nil }
