// Package bytesize parses sizes that consist of a number and an optional unit, such as 64MiB.
package bytesize

import (
	"fmt"
	"strconv"
	"strings"
)

// Unit is a unit of sizes.
type Unit struct {
	Suffix string
	Size   int64
}

// Units are those that Parse knows, the binary ones first and each kind from large to small.
var Units = []Unit{
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"B", 1},
}

// Parse reads a size.
func Parse(s string) (int64, error) {
	text, size := strings.TrimSpace(s), int64(1)
	for _, u := range Units {
		if rest, ok := strings.CutSuffix(text, u.Suffix); ok {
			text, size = strings.TrimSpace(rest), u.Size
			break
		}
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 || n > (1<<62)/size {
		return 0, fmt.Errorf("%q is not a size: write a number and one of B, kB, KiB, MB, MiB, GB, GiB", s)
	}
	return n * size, nil
}
