package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

const verifyProgressEvery = 5 * time.Second

func archiveVerify() *cobra.Command {
	var since string
	var replay bool
	cmd := withJSON(&cobra.Command{
		Use: "verify URL", Short: "Read everything that a restore needs, and name what is missing or damaged", Args: cobra.ExactArgs(1),
		Example: `  trunkline archive verify s3://backups/calls
  trunkline archive verify s3://backups/calls --since 1h`,
		RunE: func(cmd *cobra.Command, args []string) error {
			a, err := openArchive(cmd, args[0])
			if err != nil {
				return err
			}
			cuts, err := cutsSince(cmd.Context(), a, since)
			if err != nil {
				return err
			}
			shown := time.Now()
			report, err := a.Verify(cmd.Context(), cuts, func(r archive.Report) {
				if time.Since(shown) >= verifyProgressEvery {
					shown = time.Now()
					fmt.Fprintf(cmd.ErrOrStderr(), "read %d of %d cuts, %s\n", r.Cuts, r.TotalCuts, phrase.Size(uint64(r.Bytes)))
				}
			})
			if err == nil && replay && len(report.Problems) == 0 {
				err = verifyByReplay(cmd, args[0], cuts.To)
			}
			if err != nil {
				return err
			}
			return printVerification(cmd, report)
		},
	})
	cmd.Flags().StringVar(&since, "since", "", "verify only the moments from this time or age on")
	cmd.Flags().BoolVar(&replay, "replay", false, "also restore the latest moment into $TMPDIR with trunklined, and compare its hashes with the cluster's")
	return cmd
}

func cutsSince(ctx context.Context, a *archive.Archive, since string) (r archive.Range, _ error) {
	tip, err := a.Tip(ctx)
	if err != nil {
		return r, err
	}
	if r = (archive.Range{From: tip.Cut.Oldest, To: tip.Cut.Seq}); since == "" {
		return r, nil
	}
	t, err := parseTime(time.Now(), since)
	if err != nil {
		return r, fmt.Errorf("--since: %w", err)
	}
	r.From, err = a.Horizon(ctx, tip.Cut, t)
	return r, err
}

func printVerification(cmd *cobra.Command, r archive.Report) (err error) {
	switch r.Problems = orEmpty(r.Problems); {
	case wantsJSON(cmd):
		err = printJSON(cmd.OutOrStdout(), r)
	case len(r.Problems) == 0:
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "The archive is intact: %s, %s.\n", phrase.Plural(int(r.Cuts), "cut"), phrase.Size(uint64(r.Bytes)))
	default:
		err = table(cmd.OutOrStdout(), "CUT\tOBJECT\tPROBLEM", r.Problems, func(p archive.Problem) string {
			return fmt.Sprintf("%d\t%s\t%s", p.Cut, printable(p.Object), printable(p.Reason))
		})
	}
	if len(r.Problems) > 0 {
		return fmt.Errorf("%s missing or damaged; a restore that needs one of them fails, so put them back or set a new archive.url",
			phrase.Plural(len(r.Problems), "object"))
	}
	return err
}
