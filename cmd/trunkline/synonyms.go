package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// synonyms pairs the names of commands and flags that mean the same in different groups of commands.
var synonyms = map[string]string{"show": "describe", "describe": "show", "max-bytes": "retention-bytes", "retention-bytes": "max-bytes"}

// acceptSynonyms lets users call a command and its flags by either name.
func acceptSynonyms(cmd *cobra.Command) {
	if other, ok := synonyms[cmd.Name()]; ok {
		cmd.Aliases = append(cmd.Aliases, other)
	}
	for defined, other := range synonyms {
		if f := cmd.Flags().Lookup(defined); f == nil || cmd.Flags().Lookup(other) != nil {
			continue
		}
		cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
			if name == other {
				name = defined
			}
			return pflag.NormalizedName(name)
		})
	}
}

// eachCommand visits cmd and all commands below it.
func eachCommand(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, below := range cmd.Commands() {
		eachCommand(below, visit)
	}
}
