// Package bytesize parses sizes that consist of a number and an optional unit, such as 64MiB.
package bytesize

import (
	"fmt"
	"math/big"
	"regexp"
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

// Templates print large numbers with an exponent, as in 6.7108864e+07.
var syntax = regexp.MustCompile(`^\+?(\d{1,30}(?:\.\d{1,30})?(?:[eE]\+?\d\d?)?)\s*([A-Za-z]*)$`)

// Parse reads a size such as 4096, 1.5GiB or, as in Kubernetes, 64Mi and 500M. It rounds down to whole bytes.
func Parse(s string) (int64, error) {
	if m := syntax.FindStringSubmatch(strings.TrimSpace(s)); m != nil {
		n, _ := new(big.Rat).SetString(m[1]) // the syntax admits only numbers
		unit := unitSize(m[2])
		n.Mul(n, big.NewRat(unit, 1))
		size := new(big.Int).Quo(n.Num(), n.Denom())
		// Rounding must not produce 0, which often means no limit.
		if unit > 0 && (n.IsInt() || unit > 1 && size.Sign() > 0) && size.Cmp(big.NewInt(1<<62)) <= 0 {
			return size.Int64(), nil
		}
	}
	return 0, fmt.Errorf("%q is not a size like 4096, 500MB, 64Mi or 1.5GiB", s)
}

// unitSize returns 0 for an unknown unit. Case matters, because Mb means megabits, and m means a thousandth in Kubernetes.
func unitSize(name string) int64 {
	if name == "K" || name == "KB" {
		name = "kB"
	}
	for _, u := range Units {
		if name == u.Suffix || name+"B" == u.Suffix {
			return u.Size
		}
	}
	return 0
}
