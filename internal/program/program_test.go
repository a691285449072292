package program

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

// pages writes the manual of a program with one command.
func pages(t *testing.T) map[string]string {
	t.Helper()
	run := func(*cobra.Command, []string) {}
	root := &cobra.Command{Use: "exchange", Short: "Connect calls", Run: run, Version: Version("1.2")}
	root.AddCommand(&cobra.Command{Use: "dial NUMBER", Short: "Dial a number", Run: run}, ManualCommand("8"))
	dir := filepath.Join(t.TempDir(), "man")
	root.SetArgs([]string{"manual", dir})
	require.NoError(t, root.ExecuteContext(t.Context()))
	found := map[string]string{}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		require.NoError(t, err)
		found[e.Name()] = string(text)
	}
	return found
}

func TestManualHasAPageForEachCommandOfTheProgram(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "1700000000")
	got := pages(t)
	require.Len(t, got, 2, "neither completion nor the hidden command")
	require.Contains(t, got["exchange.8"], `"EXCHANGE" "8" "Nov 2023" "Trunkline 1.2" "Trunkline"`)
	require.Contains(t, got["exchange-dial.8"], "Dial a number")
	require.Equal(t, got, pages(t), "the same again")
}

func TestVersionNamesThePlatform(t *testing.T) {
	require.Contains(t, Version("1.2"), runtime.Version()+" "+runtime.GOOS+"/"+runtime.GOARCH)
}

// cluster is a program whose commands have others below them.
func cluster(t *testing.T, args ...string) (string, error) {
	t.Helper()
	root := &cobra.Command{Use: "exchange", SilenceErrors: true, SilenceUsage: true}
	lines := &cobra.Command{Use: "lines", Short: strings.Repeat("Show and change the lines. ", 5)}
	health := &cobra.Command{Use: "health", Long: strings.Repeat("word ", 40) + "\n\n  as it is", Run: func(cmd *cobra.Command, _ []string) { cmd.Print("good") }}
	health.Flags().Bool("json", false, strings.Repeat("print JSON ", 10))
	lines.AddCommand(health)
	root.AddCommand(lines)
	Finish(root)
	var out strings.Builder
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(args)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

// TestAMistypedCommandFails: `lines helth && deploy` must not deploy.
func TestAMistypedCommandFails(t *testing.T) {
	for _, args := range [][]string{{"lines", "helth"}, {"lines", "helth", "--json"}} {
		_, err := cluster(t, args...)
		require.ErrorContains(t, err, `unknown command "helth" for "exchange lines": did you mean health?`, args)
	}
	_, err := cluster(t, "linse")
	require.EqualError(t, err, `unknown command "linse" for "exchange": did you mean lines?`)
	out, err := cluster(t, "lines", "health")
	require.NoError(t, err)
	require.Equal(t, "good", out)
	out, err = cluster(t, "lines")
	require.NoError(t, err, "whoever types only this wants to know what there is")
	require.Contains(t, out, "Usage:\n  exchange lines [command]\n")
}

func TestWrongArgumentsShowTheUsage(t *testing.T) {
	root := &cobra.Command{Use: "exchange", SilenceErrors: true, SilenceUsage: true}
	dial := &cobra.Command{Use: "dial NUMBER [flags] < FILE", Args: cobra.ExactArgs(1), Run: func(*cobra.Command, []string) {}}
	dial.Flags().String("line", "7", "line to use (default $LINE)")
	dial.Flags().Int("tries", 3, "tries (default: until somebody answers)")
	root.AddCommand(dial)
	Finish(root)
	root.SetArgs([]string{"dial", "117", "file"})
	require.ErrorContains(t, root.ExecuteContext(t.Context()), "received 2; usage: exchange dial NUMBER [flags] < FILE")
	require.Contains(t, dial.UsageString(), "(default $LINE)\n", "once")
	require.Contains(t, dial.UsageString(), "--tries int     tries (default: until somebody answers)\n")
	require.Equal(t, "7", dial.Flag("line").DefValue, "the manual tells it")
}

func TestAMissingFlagSaysWhatItIs(t *testing.T) {
	root := &cobra.Command{Use: "exchange", SilenceErrors: true, SilenceUsage: true}
	dial := &cobra.Command{Use: "dial", Args: cobra.NoArgs, Run: func(*cobra.Command, []string) {}}
	dial.Flags().String("line", "", "line to use (required)")
	require.NoError(t, dial.MarkFlagRequired("line"))
	root.AddCommand(dial)
	Finish(root)
	root.SetArgs([]string{"dial"})
	require.EqualError(t, root.ExecuteContext(t.Context()), "--line is missing: line to use; usage: exchange dial [flags]")
	root.SetArgs([]string{"dial", "--line", "7"})
	require.NoError(t, root.ExecuteContext(t.Context()))
}

func TestHelpFitsATerminal(t *testing.T) {
	for _, args := range [][]string{{"--help"}, {"lines", "--help"}, {"lines", "health", "--help"}} {
		out, err := cluster(t, args...)
		require.NoError(t, err)
		for line := range strings.Lines(out) {
			require.LessOrEqual(t, len(line), width+1, line)
		}
	}
	daemon := &cobra.Command{Use: "exchanged", Run: func(*cobra.Command, []string) {}}
	daemon.AddCommand(&cobra.Command{Use: "version", Run: func(*cobra.Command, []string) {}})
	Finish(daemon)
	require.Contains(t, daemon.UsageString(), "Usage:\n  exchanged\n  exchanged [command]\n")
	out, _ := cluster(t, "lines", "health", "--help")
	require.Contains(t, out, "\n\n  as it is\n")
}
