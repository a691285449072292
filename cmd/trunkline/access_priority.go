package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

func accessPriority(contextFile *string) *cobra.Command {
	var change client.PrioritiesChange
	cmd := &cobra.Command{
		Use: "priority IDENTITY", Short: "Show or set the default and the most urgent allowed priority of an identity", Args: cobra.ExactArgs(1),
		Long: `Set the priorities of the records that an identity publishes, from 0 (most urgent) to 31. A record's priority is
its class under overload, and orders it in work queues. Settings that you omit stay unchanged, and "none" removes one.
Without flags, the command shows the settings.

Brokers give the default to records without a priority. While access control is on, they lower a priority that is more
urgent than allowed, and record that in the audit. A change also applies to connected clients.`,
		Example: `  trunkline access priority login-codes --default 2
  trunkline access priority campaigns --default 28 --most-urgent 20
  trunkline access priority campaigns --most-urgent none`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return withIdentity(cmd.Context(), *contextFile, args[0], func(ctx context.Context, a *client.Admin) (err error) {
				var id *client.Identity
				if change == (client.PrioritiesChange{}) {
					id, err = a.Identity(ctx, args[0])
				} else {
					id, err = a.ChangeIdentity(ctx, args[0], client.IdentityChange{Priorities: &change})
				}
				if err != nil {
					return err
				}
				result := fields{"name": id.Name, "owner": id.Owner, "priorities": prioritiesRow(id.Priorities)}
				if err = printResult(cmd.OutOrStdout(), result, "%s: %s", id.Name, prioritiesOf(id)); err != nil || id.Priorities.MostUrgent == nil {
					return err
				}
				if me, unknown := a.ExplainAccess(ctx, "", client.Rule{Role: protocol.RoleObserve}); unknown == nil && !me.On {
					_, err = fmt.Fprintln(cmd.ErrOrStderr(), "access control is off: every client may use every priority")
				}
				return err
			})
		},
	}
	cmd.Flags().Var(priorityFlag{&change.Default}, "default", "priority of records that have none: 0 to 31, or none")
	cmd.Flags().Var(priorityFlag{&change.MostUrgent}, "most-urgent", "most urgent priority that the identity may use: 0 to 31, or none")
	return cmd
}

// priorityFlag sets one field of a client.PrioritiesChange.
type priorityFlag struct{ field **uint8 }

func (priorityFlag) Type() string   { return "priority" }
func (priorityFlag) String() string { return "" }

func (f priorityFlag) Set(text string) error {
	level, err := strconv.ParseUint(text, 10, 8)
	switch {
	case text == "none":
		level = client.NoPriority
	case err != nil || level > attr.LeastPriority:
		return fmt.Errorf("must be 0 (most urgent) to %d, or none", attr.LeastPriority)
	}
	*f.field = new(uint8(level))
	return nil
}

// prioritiesOf describes the priorities of an identity.
func prioritiesOf(id *client.Identity) string {
	var parts []string
	if p := id.Priorities.Default; p != nil {
		parts = append(parts, fmt.Sprintf("default %d", *p))
	}
	if p := id.Priorities.MostUrgent; p != nil {
		parts = append(parts, fmt.Sprintf("most urgent %d", *p))
	}
	switch text := strings.Join(parts, ", "); {
	case id.Owner != "" && text == "":
		return "those of the identity that created it"
	case id.Owner != "":
		return text + ", within the bound of the identity that created it"
	case text == "":
		return fmt.Sprintf("default %d, any priority allowed", attr.DefaultPriority)
	default:
		return text
	}
}
