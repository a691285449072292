//go:build mix

package blackbox

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestReleasedFlags compares the commands of all programs and their flags. Texts may change.
func TestReleasedFlags(t *testing.T) {
	before, _ := previous(t)
	var findings []string
	for _, program := range []string{"trunklined", "trunkline", "trunkbench"} {
		was, is := commandsOf(t, before, program), commandsOf(t, binaries, program)
		for _, command := range slices.Sorted(maps.Keys(was)) {
			if is[command] == nil && !answers(binaries, command) {
				findings = append(findings, command+": the command is gone")
				continue
			}
			for _, flag := range slices.Sorted(maps.Keys(was[command])) {
				if change := flagChange(before, command, flag, was[command][flag], is[command]); change != "" {
					findings = append(findings, fmt.Sprintf("%s --%s: %s", command, flag, change))
				}
			}
		}
	}
	requireCompatible(t, "flag", findings)
}

// flagChange says what is wrong with a flag whose default was rendered as was. flags has the command's defaults now.
func flagChange(before, command, flag, was string, flags map[string]string) string {
	is, listed := flags[flag]
	value := strings.Trim(was, `"`)
	switch {
	case !listed && !takes(binaries, command, flag, value): // a deprecated flag is taken and in no manual
		return "it is gone"
	case listed && is != was:
		return fmt.Sprintf("default %s has become %s", was, is)
	case !wholeNumber.MatchString(was): // otherwise the default shows the type
		return ""
	}
	for _, value := range []string{"-1", "1.5"} {
		if takes(before, command, flag, value) && !takes(binaries, command, flag, value) {
			return "it does not take " + value
		}
	}
	return ""
}

var (
	optionInManual = regexp.MustCompile(`(?m)^(?:\\fB-\w\\fP, )?\\fB--([\w-]+)\\fP\[?=(.*?)\]?$`)
	synopsis       = regexp.MustCompile(`(?m)^\.SH SYNOPSIS\n\\fB(.*)\\fP$`)
	wholeNumber    = regexp.MustCompile(`^-?\d+$`)
)

// commandsOf returns the flags of every command of a program, with their defaults, from its manual: strings have quotes there, durations
// their units.
func commandsOf(t *testing.T, dir, program string) map[string]map[string]string {
	t.Helper()
	pages := t.TempDir()
	output(t, pages, filepath.Join(dir, program), "manual", pages)
	files, err := os.ReadDir(pages)
	require.NoError(t, err)
	all := map[string]map[string]string{}
	for _, f := range files {
		page, err := os.ReadFile(filepath.Join(pages, f.Name()))
		require.NoError(t, err)
		flags := map[string]string{}
		for _, option := range optionInManual.FindAllStringSubmatch(string(page), -1) {
			flags[option[1]] = option[2]
		}
		use := synopsis.FindStringSubmatch(string(page))
		require.NotNil(t, use, f.Name())
		require.NotEmpty(t, flags, f.Name())
		all[commandIn(use[1], strings.TrimSuffix(f.Name(), filepath.Ext(f.Name())))] = flags
	}
	return all
}

// commandIn returns the words of a synopsis that are the command: its page has their name.
func commandIn(synopsis, page string) string {
	words := strings.Fields(synopsis)
	for n := range words {
		if command := words[:n+1]; strings.Join(command, "-") == page {
			return strings.Join(command, " ")
		}
	}
	return page
}

// answers reports whether there is a command that the manual does not have, because it is deprecated or the old name of another one. Help
// for one that does not exist is that of the command above it.
func answers(dir, command string) bool {
	words := strings.Fields(command)
	out, err := exec.Command(filepath.Join(dir, words[0]), append(words[1:], "--help")...).Output()
	itself := fmt.Sprintf(`(?m)^Usage:\n  %s( |$)|^Aliases:\n  (.*, )?%s(,|$)`, command, words[len(words)-1])
	return err == nil && regexp.MustCompile(itself).Match(out)
}

// takes reports whether a command takes a value for a flag. It does nothing but to show its help.
func takes(dir, command, flag, value string) bool {
	words := strings.Fields(command)
	return exec.Command(filepath.Join(dir, words[0]), append(words[1:], "--"+flag+"="+value, "--help")...).Run() == nil
}
