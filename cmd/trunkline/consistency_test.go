package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

// brokerWithCalls starts a broker that commands use, with the topic calls.
func brokerWithCalls(t *testing.T) *client.Client {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	outputOf(t, "", "topic create calls --partitions 2 --replicas 1")
	return b.Connect(t)
}

func TestEveryCommandAcceptsTheSameSpellings(t *testing.T) {
	t.Setenv("TRUNKLINE_CONTEXT", "")
	isSize := regexp.MustCompile(`bytes$|^(stored|throttle|offset|length)$`)
	isDuration := regexp.MustCompile(`(timeout|wait|delay|ttl|retention|-age|-in)$`)
	eachCommand(root(), func(cmd *cobra.Command) {
		require.NoError(t, cmd.ParseFlags([]string{"--json", "--format", "json"}), cmd.CommandPath())
		require.True(t, wantsJSON(cmd), cmd.CommandPath())
		require.Nil(t, cmd.Run, "%s needs RunE for --json", cmd.CommandPath())
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			name := cmd.CommandPath() + " --" + f.Name
			switch {
			case f.Value.Type() == "bool":
			case f.Value.Type() == "duration" || isDuration.MatchString(f.Name):
				require.NoError(t, f.Value.Set("7d"), name)
				require.Equal(t, "168h0m0s", f.Value.String(), name)
			case isSize.MatchString(f.Name):
				// Commands parse sizes before they connect. The placeholders of the usage serve as arguments.
				for size, want := range map[string]string{"64Mi": "no cluster", "1.5GiB": "no cluster", "big": "is not a size"} {
					args := strings.Fields(strings.TrimSuffix(cmd.UseLine(), "[flags]"))[1:]
					_, _, err := command(t, "", append(args, "--"+f.Name, size)...)
					require.ErrorContains(t, err, want, name)
				}
			}
		})
	})
}

func TestCommandsPrintJSON(t *testing.T) {
	brokerWithCalls(t)
	outputOf(t, `{"value":"ring","partition":1,"timestamp":"2027-03-01 09:00:00+0100"}`+"\n"+`{"value":"other","partition":0}`, "pub calls --json --keep-partitions")
	dir := t.TempDir()
	for _, step := range [][3]string{
		{"--json version", "version", release},
		{"topic create texts --retention 7d --max-bytes 1.5GiB --json", "created", "true"},
		{"topic create texts --if-not-exists --json", "created", "false"},
		{"topic show texts --format json", "retention_ms", "604800000"},
		{"topic describe texts --json", "retention_bytes", "1610612736"},
		{"topic alter texts --partitions 3 --json", "partitions", "3"},
		{"read calls --partitions 1 --stop-at-end --json", "timestamp", "2027-03-01T08:00:00Z"},
		{"sub calls --subscription audit --count 1 --json", "offset", "0"},
		{"subscription delete calls audit --json", "subscription", "audit"},
		{"topic export calls --json --out " + dir, "records", "2"},
		{"topic import --topic copy --json " + dir, "records", "2"},
		{"kv create files --retention-bytes 64Mi --json", "name", "files"},
		{"object put files a - --json", "size", "4"},
		{"object get files a --json", "size", "4"},
		{"access create ann --json", "created", "true"},
		{"access create ann --if-not-exists --json", "created", "false"},
		{"access add-token ann --json", "credential", "token-1"},
		{"access grant ann publish calls --json", "name", "ann"},
		{"access explain ann publish calls --json", "allowed", "true"},
		{"topic delete calls --json", "message", "deleted calls"},
	} {
		var got map[string]json.RawMessage
		require.NoError(t, json.Unmarshal([]byte(outputOf(t, "text", step[0])), &got), step[0])
		require.Equal(t, step[2], strings.Trim(string(got[step[1]]), `"`), step[0])
	}
	require.Equal(t, "{}\n", outputOf(t, "", "kv delete files k --json"))
	for line, want := range map[string]string{
		"topic create texts --json":        "topic_exists",
		"read texts --json --format value": "contradicts",
		"topic list --format yaml":         "neither text nor json",
		"kv delete files":                  "trunkline topic delete files",
	} {
		out, _, err := command(t, "", strings.Fields(line)...)
		require.ErrorContains(t, err, want)
		require.Empty(t, out)
	}
}

func TestProgressBecomesJSONLines(t *testing.T) {
	var out strings.Builder
	w := &messageWriter{to: &out}
	fmt.Fprint(w, "broker 1 ")
	fmt.Fprint(w, "drains\n\ndone")
	require.Equal(t, exitCode(3), w.finish(exitCode(3)))
	require.Equal(t, `{"message":"broker 1 drains"}`+"\n"+`{"message":"done"}`+"\n", out.String())
}
