package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// lossFunc describes what a command would destroy, one line for each item. With an error, the list is incomplete.
type lossFunc func(cmd *cobra.Command, contextFile string, args []string) ([]string, error)

// destructive holds the commands that can destroy data. A test requires every other command to be listed as harmless.
var destructive = map[string]lossFunc{
	"access delete":            usingCluster(identityLoss),
	"cluster resume-retention": usingCluster(expiryLoss),
	"kv delete":                prefixLoss,
	"local down":               clusterDirectoryLoss,
	"local forget":             brokerDirectoryLoss,
	"message cancel":           cancellationLoss,
	"object delete":            usingCluster(objectLoss),
	"session delete":           usingCluster(sessionLoss),
	"subscription delete":      usingCluster(backlogLoss),
	"subscription filter":      usingCluster(filterLoss),
	"subscription policy":      usingCluster(policyLoss),
	"subscription seek":        usingCluster(seekLoss),
	"topic alter":              usingCluster(alterLoss),
	"topic delete":             usingCluster(topicLoss),
	"transaction abort":        usingCluster(transactionLoss),
}

// commandName returns a command's path without the name of the program.
func commandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
}

// addConfirmations makes the destructive commands ask on a terminal, unless they would destroy nothing or have --yes.
func addConfirmations(root *cobra.Command, contextFile *string) {
	eachCommand(root, func(cmd *cobra.Command) {
		loss, run := destructive[commandName(cmd)], cmd.RunE
		if loss == nil {
			return
		}
		yes := cmd.Flags().Bool("yes", false, "do not ask on a terminal before data is destroyed")
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if *yes || !interactive(cmd) {
				return run(cmd, args)
			}
			losses, err := loss(cmd, *contextFile, args)
			if err := confirmLosses(cmd, losses, err); err != nil {
				return err
			}
			return run(cmd, args)
		}
	})
}

// interactive reports whether a person can both see a question and answer it.
func interactive(cmd *cobra.Command) bool {
	in, ok := cmd.InOrStdin().(*os.File)
	return ok && terminalOf(escapeIfTerminal(in)) != nil && terminalOf(cmd.ErrOrStderr()) != nil
}

// confirmLosses also asks if the check failed, since an identity may be allowed to delete what it cannot read.
func confirmLosses(cmd *cobra.Command, losses []string, failed error) error {
	const shown = 10
	if more := len(losses) - shown; more > 0 {
		losses = append(losses[:shown], fmt.Sprintf("and %d more", more))
	}
	missing := errors.Is(failed, client.ErrTopicNotFound) || errors.Is(failed, client.ErrNotFound) || errors.Is(failed, client.ErrObjectNotFound)
	if failed != nil && !missing { // the command itself reports what is missing
		losses = append(losses, "the full loss is unknown, because the check failed: "+phrase.Error(failed))
	}
	if len(losses) == 0 {
		return nil
	}
	fmt.Fprintln(cmd.ErrOrStderr(), "This cannot be undone:")
	for _, loss := range losses {
		fmt.Fprintln(cmd.ErrOrStderr(), "  "+printable(loss))
	}
	return confirm(cmd, "Continue?")
}

// usingCluster gives a check a client and a deadline, both of which end before the question is asked.
func usingCluster(check func(context.Context, *client.Client, *cobra.Command, []string) ([]string, error)) lossFunc {
	return func(cmd *cobra.Command, contextFile string, args []string) (losses []string, err error) {
		err = withBoundedClient(cmd.Context(), contextFile, func(ctx context.Context, c *client.Client) (err error) {
			losses, err = check(ctx, c, cmd, args)
			return err
		})
		return losses, err
	}
}
