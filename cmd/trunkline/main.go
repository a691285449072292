// Command trunkline is the operator's tool: it runs local clusters, manages topics, shows the state of a cluster, and
// publishes and reads records.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/cmd/internal/phrase"
	"github.com/trunkline/trunkline/cmd/internal/program"
)

// release is the version of this software; the build sets it.
var release = "dev"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	cmd := root()
	cmd.SetOut(escapeIfTerminal(os.Stdout))
	cmd.SetErr(escapeIfTerminal(os.Stderr))
	err := cmd.ExecuteContext(ctx)
	stop()
	var code exitCode
	switch {
	case err == nil:
	case errors.As(err, &code):
		os.Exit(int(code))
	default:
		if !errors.Is(err, errReported) {
			printError(cmd.ErrOrStderr(), err)
		}
		os.Exit(1)
	}
}

// printError writes an error with the program's name, once, and the next step where the error names only the cause.
func printError(w io.Writer, err error) {
	text := phrase.Error(err)
	switch {
	case errors.Is(err, client.ErrTopicNotFound):
		text += "; `trunkline topic list` lists the topics"
	case errors.Is(err, client.ErrUnauthorized):
		text += "; " + howToGetIn(text)
	case strings.Contains(text, "tls: certificate required"):
		text += "; the brokers have tls.client_ca: cert and key in the context file must name a certificate of that CA"
	case strings.Contains(text, "certificate signed by unknown authority"):
		text += "; ca in the context file must name the file of this cluster's CA"
	}
	fmt.Fprintln(w, "trunkline:", text)
}

// howToGetIn is the next step for a client that a broker has refused in these words.
func howToGetIn(refusal string) string {
	switch {
	case strings.Contains(refusal, "is suspended"):
		return "`trunkline access resume` lets it in again"
	case strings.Contains(refusal, "no identity has a certificate"):
		return "`trunkline access add-certificate IDENTITY --name NAME` gives it to one"
	case strings.Contains(refusal, "no identity has the claim"):
		return "`trunkline access add-claim IDENTITY --claim NAME=VALUE` gives it to one"
	case strings.Contains(refusal, "was revoked"):
		return "cert and key in the context file must name a new certificate"
	}
	return "token_file in the context file names the token: `trunkline access add-token` makes one, and DATA_DIR/context.json of each broker has one"
}

// exitCode ends the program with a code other than 1, which stands for a command that did not succeed. Everything was said.
type exitCode int

func (c exitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

func root() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "trunkline",
		Short: "Run, manage and try Trunkline clusters",
		Example: `  trunkline local up --dir /tmp/tl --brokers 3
  export TRUNKLINE_CONTEXT=/tmp/tl/context.json
  trunkline topic create calls --partitions 8 --replicas 3
  seq 1 1000 | trunkline pub calls
  trunkline sub calls --subscription demo --from earliest --idle-exit 2s`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Version:       program.Version(release),
	}
	var contextFile string
	cmd.PersistentFlags().StringVar(&contextFile, "context", os.Getenv("TRUNKLINE_CONTEXT"),
		"file that says how to reach the cluster (default $TRUNKLINE_CONTEXT)")
	cmd.AddCommand(localCommand(), topicCommand(&contextFile), subscriptionCommand(&contextFile), producerCommand(&contextFile), deadLetterCommand(&contextFile), accessCommand(&contextFile), clusterCommand(&contextFile), alarmsCommand(&contextFile), consoleCommand(&contextFile), brokerCommand(&contextFile), pubCommand(&contextFile),
		subCommand(&contextFile), readCommand(&contextFile), program.ManualCommand("1"))
	completeFlags(cmd, &contextFile)
	program.Finish(cmd)
	return cmd
}
