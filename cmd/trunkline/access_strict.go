package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
)

func accessStrict(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "strict [on|off]", Short: "Show or change strict mode, which tightens access control",
		Long: "Show or change strict mode. New clusters start with it on, and upgraded clusters with it off.\n\n" +
			"While access control is on, strict mode refuses:\n  - " + strings.Join(health.StrictRefuses, "\n  - "),
		Args: cobra.MatchAll(cobra.MaximumNArgs(1), cobra.OnlyValidArgs), ValidArgs: []cobra.Completion{"on", "off"},
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			var on bool
			if len(args) == 0 {
				access, err := a.Access(ctx)
				if err != nil {
					return err
				}
				on = access.Strict
			} else {
				on = args[0] == "on"
				if err := a.SetStrict(ctx, on); err != nil {
					return err
				}
			}
			return printResult(cmd.OutOrStdout(), fields{"strict": on}, "strict mode is %s", map[bool]string{true: "on", false: "off"}[on])
		}),
	}
}
