package main

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
)

// harmless lists, by their parent, the commands that destroy no data, or replace only the one value that the user names.
var harmless = map[string]string{
	"trunkline": "console kubernetes-pre-stop kubernetes-scale manual pub read sub version work",
	"access": "add-ca add-certificate add-claim add-token clients create drop-ca drop-credential explain grant list off on priority quota " +
		"resume revoke set-password show strict suspend",
	"alarms":       "ack history list shelve unshelve",
	"archive":      "prune recreate restore-topic status verify",
	"broker":       "decommission drain list moves probe replace undrain",
	"cluster":      "backup budgets connectivity definitions diff finalize health init plan quarters restore roll status verify",
	"dead-letter":  "list resend",
	"kafka":        "cutover import",
	"kv":           "create get keys list put update watch",
	"local":        "address join kill pause resume start status stop up",
	"message":      "count reschedule show trace",
	"object":       "create get list put",
	"producer":     "delete list",
	"session":      "describe list",
	"subscription": "create describe list parked unshare wake",
	"topic":        "create describe export import list resume verify",
	"transaction":  "list",
}

// consentFlags names the flag without which a command destroys nothing unasked, even in a script.
var consentFlags = map[string]string{"apply": "allow-data-loss", "cluster keep": "yes", "cluster recover": "yes"}

func TestEveryCommandIsClassified(t *testing.T) {
	var unclassified []string
	eachCommand(root(), func(cmd *cobra.Command) {
		switch name := commandName(cmd); {
		case !cmd.Runnable() || cmd.HasSubCommands():
		case destructive[name] != nil:
			require.NotNil(t, cmd.Flag("yes"), name)
		case name == "archive promote": // It asks after its preflight.
			require.NotNil(t, cmd.Flag("yes"), name)
		case consentFlags[name] != "":
			require.NotNil(t, cmd.Flag(consentFlags[name]), name)
		case cmd.Parent().Name() == "completion":
		case !slices.Contains(strings.Fields(harmless[cmd.Parent().Name()]), cmd.Name()):
			unclassified = append(unclassified, name)
		}
	})
	require.Empty(t, unclassified, "add each command to destructive if it can destroy data, and otherwise to harmless")
}

func TestDifferentKeysPrintDifferently(t *testing.T) {
	brokerWithCalls(t)
	outputOf(t, "", "kv create b")
	for _, key := range []string{"a\nb", `a\nb`} {
		_, _, err := command(t, "", "kv", "put", "b", key, "v")
		require.NoError(t, err)
	}
	require.Equal(t, `a\nb`+"\n"+`a\\nb`+"\n", outputOf(t, "", "kv keys b"))
}

func TestAnAbortSaysHowMuchIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := client.TransactionList{Transactions: []client.TransactionInfo{healthtest.Ongoing("billing-7", 2*time.Minute)}}
		losses, err := abortLoss(t.Context(), healthtest.Coordinators{List: open}, "billing-7")
		require.NoError(t, err)
		require.Contains(t, losses[0], "for 2m0s in 2 partitions: calls/0")
	})
}
