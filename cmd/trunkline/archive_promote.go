package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

func archivePromote() *cobra.Command {
	var o promotion.Options
	var at string
	var noWait, yes bool
	cmd := withJSON(&cobra.Command{
		Use: "promote URL --site NAME", Short: "Make a standby site the active one", Args: cobra.ExactArgs(1),
		Long: `Make a standby site the active one, and wait until it serves. The command needs only the store.

It first checks the site's brokers, their disk space, listeners, certificates and logins, and the archive, and prints what
will happen. With --force, it then asks on a terminal.

Without --force, the active site hands over: clients pause briefly, nothing is lost, and that site becomes a standby.

With --force, the standby continues from the archive, and whatever the active site has not archived is lost. That site
stops as soon as it can read the store. With --at, the cluster returns to an earlier time, and NAME may be the active site.
Credentials and rights that were revoked after that time stay revoked, and those that were added since are gone.`,
		Example: `  trunkline archive promote s3://backups/calls --site west --dry-run
  trunkline archive promote s3://backups/calls --site west
  trunkline archive promote s3://backups/calls --site west --force
  trunkline archive promote s3://backups/calls --site primary --force --at 2026-05-04T12:30:00Z`,
		RunE: func(cmd *cobra.Command, args []string) error {
			a, err := openArchive(cmd, args[0])
			if err != nil {
				return err
			}
			if cmd.Flags().Changed("at") {
				if o.At, err = parseTime(time.Now(), at); err != nil {
					return fmt.Errorf("--at: %w", err)
				}
			}
			o.OnProgress = func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), printable(line)) }
			o.OnPlan = func(plan *promotion.Plan) error { return presentPlan(cmd, plan, o.DryRun, yes) }
			result, err := promotion.Promote(cmd.Context(), a, o)
			if err != nil || o.DryRun {
				return err
			}
			if wantsJSON(cmd) {
				err = printJSON(cmd.OutOrStdout(), result)
			} else {
				_, err = io.WriteString(cmd.OutOrStdout(), describePromotion(result))
			}
			if err != nil || noWait {
				return err
			}
			if err := promotion.AwaitServing(cmd.Context(), a, result.Timeline, o.OnProgress); err != nil {
				return fmt.Errorf("site %s was promoted, but was not seen serving: %w", o.Site, err)
			}
			o.OnProgress("site " + o.Site + " serves clients")
			return reportRevocations(cmd, a, result.Timeline)
		},
	})
	cmd.Flags().StringVar(&o.Site, "site", "", "the site to promote, as in its archive.site (required)")
	cmd.Flags().BoolVar(&o.Force, "force", false, "do not wait for the active site, and accept the loss of what it has not archived")
	cmd.Flags().StringVar(&at, "at", "", "with --force, return to this time or age instead of the latest moment")
	cmd.Flags().BoolVar(&o.ReviveRevokedRights, reviveFlag, false, "with --at, make the credentials and rights that were revoked since then valid again")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only run the checks, and print what would happen")
	cmd.Flags().BoolVar(&o.IgnoreClients, "ignore-clients", false, "switch although the sites differ in listeners, certificates or logins")
	cmd.Flags().BoolVar(&o.IgnoreDisk, "ignore-disk", false, "continue although a broker seems to lack disk space")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask on a terminal before data is destroyed")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return as soon as the promotion is in the archive")
	if err := cmd.MarkFlagRequired("site"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

// presentPlan prints the result of the preflight, which is the command's output only in a dry run.
func presentPlan(cmd *cobra.Command, plan *promotion.Plan, dryRun, yes bool) error {
	text := describePromotionPlan(plan, time.Now())
	switch {
	case dryRun && wantsJSON(cmd):
		return printJSON(cmd.OutOrStdout(), plan)
	case dryRun:
		_, err := fmt.Fprintln(cmd.OutOrStdout(), text+"This was a dry run, so nothing was changed.")
		return err
	}
	if _, err := io.WriteString(cmd.ErrOrStderr(), text); err != nil || !plan.Forced || yes || !interactive(cmd) {
		return err
	}
	return confirm(cmd, "Continue?")
}

func describePromotionPlan(p *promotion.Plan, now time.Time) string {
	var text strings.Builder
	line := func(format string, args ...any) { fmt.Fprintln(&text, printable(fmt.Sprintf(format, args...))) }
	if p.Forced {
		line("Site %s will continue from the archive, on %s.", p.Site, phrase.Brokers(p.Brokers))
		line("Whatever site %s has acknowledged since %s (%v ago) will be lost.", p.From, archiveTime(p.Moment), max(0, now.Sub(p.Moment)).Round(time.Second))
	} else {
		line("Site %s will hand over to %s of site %s. Clients will pause, and nothing will be lost.", p.From, phrase.Brokers(p.Brokers), p.Site)
	}
	if len(p.Down) > 0 {
		line("It will start without %s.", phrase.Brokers(p.Down))
	}
	if len(p.Excluded) > 0 {
		line("These partitions were excluded from the archive, and may lose more: %s.", strings.Join(p.Excluded, ", "))
	}
	if p.WaitMs > 0 {
		line("Clients will wait %v for the lease of site %s to end.", time.Duration(p.WaitMs)*time.Millisecond, p.From)
	}
	if p.NoticeMs > 0 {
		line("Site %s has archived nothing lately. If it runs, it may take %v to notice.", p.From, time.Duration(p.NoticeMs)*time.Millisecond)
	}
	for _, warning := range p.Warnings {
		line("Warning: %s.", warning)
	}
	return text.String()
}

func describePromotion(r *promotion.Result) string {
	var text strings.Builder
	line := func(format string, args ...any) { fmt.Fprintln(&text, printable(fmt.Sprintf(format, args...))) }
	t := r.Timeline
	line("Site %s is active (timeline %d).", t.Site, t.Number)
	if len(r.Down) > 0 {
		line("It starts without %s.", phrase.Brokers(r.Down))
	}
	if !t.Forced {
		line("Nothing was lost, and site %s becomes a standby.", r.From)
		return text.String()
	}
	lost := fmt.Sprintf("Whatever site %s acknowledged after %s is lost", r.From, archiveTime(time.UnixMilli(t.ParentTimeMs)))
	if t.RevokedThrough > 0 {
		line("%s, except for the revocations that the archive knows. The brokers log those.", lost)
	} else {
		line("%s, including revocations of tokens and rights.", lost)
	}
	if len(r.Excluded) > 0 {
		line("These partitions were excluded from the archive, and may have lost more: %s.", strings.Join(r.Excluded, ", "))
	}
	line("Its brokers keep the records that the archive lacks for \"trunklined salvage\" (docs/disaster-recovery.md#a-standby-site).")
	if t.PausesRetention {
		line("%s", retentionPausedNote)
	}
	if t.WaitMs > 0 {
		line("Clients are served once its lease of %v has ended.", time.Duration(t.WaitMs)*time.Millisecond)
	} else {
		line("If they are running and cannot read the store, they still accept writes: stop them.")
	}
	return text.String()
}

// describeStandby returns one line for a standby site, and one for each of its brokers that is not following.
func describeStandby(site promotion.Site, now time.Time) []string {
	ids := site.Standbys()
	if len(ids) == 0 {
		return []string{site.Name + " has not reported since it was active"}
	}
	var troubles []string
	var lag time.Duration
	for _, id := range ids {
		if r := site.Report(id); r.Trouble(now) != "" {
			troubles = append(troubles, fmt.Sprintf("%s, broker %d: %s", site.Name, id, r.Trouble(now)))
		} else {
			lag = max(lag, r.Lag())
		}
	}
	summary := fmt.Sprintf("%s, with %d of %d brokers following", site.Name, len(ids)-len(troubles), len(ids))
	if len(troubles) < len(ids) {
		summary += fmt.Sprintf(" (%v behind)", lag.Round(time.Second))
	}
	return append([]string{summary}, troubles...)
}
