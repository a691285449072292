package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

// keyFlags are the flags that filter by key.
type keyFlags struct{ keys, prefixes, exact []string }

func (f *keyFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.keys, "key", nil,
		"only this key, or those that match a pattern like 'room/+/#', where + is any one level and a final # all the rest (repeatable)")
	cmd.Flags().StringArrayVar(&f.prefixes, "key-prefix", nil, "only the keys that begin with this text (repeatable)")
	cmd.Flags().StringArrayVar(&f.exact, "key-exact", nil, "only this key, even if it looks like a pattern (repeatable)")
}

// filters takes a --key for a pattern only if a whole level is a wildcard, so that a key like +4930123 needs no escape.
func (f *keyFlags) filters() []client.KeyFilter {
	keyOrPattern := func(key string) client.KeyFilter {
		if levels := strings.Split(key, "/"); slices.Contains(levels, "+") || slices.Contains(levels, "#") {
			return client.KeyPattern(key)
		}
		return client.Key(key)
	}
	return slices.Concat(xslices.Map(f.keys, keyOrPattern), xslices.Map(f.prefixes, client.KeyPrefix), xslices.Map(f.exact, client.Key))
}
