package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

func transactionCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "transaction",
		Short: "List and abort open transactions",
		Example: `  trunkline transaction list
  trunkline transaction abort billing-7`,
	}
	abortable := func(ctx context.Context, a *client.Admin) ([]string, error) { return ongoingTransactions(ctx, a) }
	cmd.AddCommand(transactionList(contextFile), complete(transactionAbort(contextFile), contextFile, abortable))
	return cmd
}

func ongoingTransactions(ctx context.Context, a health.TransactionAdmin) (ids []string, err error) {
	all, err := health.ListTransactions(ctx, a)
	if err != nil {
		return nil, err
	}
	for _, t := range all.Open {
		if t.State == health.StateOngoing {
			ids = append(ids, t.ID)
		}
	}
	return ids, nil
}

func transactionList(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "list", Short: "List the open transactions, the oldest first", Args: cobra.NoArgs,
		Long: `List the open transactions, the oldest first. Without the role observe, you see only your own.

A transaction is ongoing until it is decided. It is then committing or aborting until all its partitions have applied the outcome.

Unusual characters in an ID are percent-encoded, as in a URL. If a coordinator does not respond, the command lists the transactions of the others and exits with 1.`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			return printTransactions(ctx, a, cmd)
		}),
	})
}

func printTransactions(ctx context.Context, a health.TransactionAdmin, cmd *cobra.Command) error {
	all, err := health.ListTransactions(ctx, a)
	if err != nil {
		return err
	}
	if wantsJSON(cmd) {
		err = printJSON(cmd.OutOrStdout(), all)
	} else {
		err = table(cmd.OutOrStdout(), "TRANSACTION\tPROTOCOL\tSTATE\tAGE\tTIMEOUT\tOWNER\tCLIENT\tPARTITIONS", all.Open, func(t health.Transaction) string {
			return fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s", t.ID, t.Protocol, t.State, formatAge(1, t.AgeMS), formatAge(1, t.TimeoutMS),
				printable(cmp.Or(t.Owner, "-")), printable(cmp.Or(t.Client, "-")), cmp.Or(t.PartitionNames(), "-"))
		})
	}
	if err == nil && all.Omitted > 0 {
		_, err = fmt.Fprintf(cmd.ErrOrStderr(), "the list is too long, and omits %s\n", phrase.Plural(all.Omitted, "younger transaction"))
	}
	if why := all.Incomplete(); err == nil && why != "" {
		return fmt.Errorf("the list may be incomplete: %s; see `trunkline cluster health`", why)
	}
	return err
}

func transactionAbort(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "abort ID", Short: "Abort an open transaction, so that readers can continue", Args: cobra.ExactArgs(1),
		Long: `Abort the transaction that an ID has open now, so that readers can continue. This requires the role administer.

Its records and acknowledgements are discarded, and its client gets an error. A transaction that is committing cannot be aborted.

Give the ID as 'trunkline transaction list' prints it. It is percent-encoded, so write %25 for a percent sign.`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			id, err := phrase.UnescapeID(args[0])
			if err != nil {
				return err
			}
			if err := a.AbortTransaction(ctx, id); err != nil {
				return addListHint("trunkline transaction list", err)
			}
			return printResult(cmd.OutOrStdout(), fields{"id": phrase.EscapeID(id)}, "aborted transaction %s", phrase.EscapeID(id))
		}),
	}
}
