package clusterinit

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/spelling"
)

// keyList names the configuration keys, one in each line, because the tool does not link the broker.
//
//go:embed keys.txt
var keyList string

// maxTypos is how far a name may be from a key that is suggested for it.
const maxTypos = 3

// checkKeys refuses the first name that is neither a key nor a section. Values are left to the installer's check.
func checkKeys(s settings, prefix string) error {
	known := strings.Split(keyList, "\n")
	for _, name := range slices.Sorted(maps.Keys(s)) {
		key := prefix + name
		isSection := slices.ContainsFunc(known, func(k string) bool { return strings.HasPrefix(k, key+".") })
		switch {
		case strings.Contains(name, "."):
			section, rest, _ := strings.Cut(name, ".")
			return fmt.Errorf("%s must be nested, as in `%s: {%s: ...}`", key, section, rest)
		case isSection:
			section, _ := s[name].(settings)
			if err := checkKeys(section, key+"."); err != nil {
				return err
			}
		case !slices.Contains(known, key):
			nearest := slices.MinFunc(known, func(a, b string) int { return cmp.Compare(spelling.Distance(key, a), spelling.Distance(key, b)) })
			if nearest != "" && spelling.Distance(key, nearest) <= maxTypos {
				return fmt.Errorf("%s is not a configuration key: did you mean %s?", key, nearest)
			}
			return fmt.Errorf("%s is not a configuration key: see `man trunklined`", key)
		}
	}
	return nil
}
