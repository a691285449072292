//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/timetext"
)

// localArchiveFlags are the flags of `local up` that concern archives.
type localArchiveFlags struct {
	archive, restore, at, keyFile string
	pauseRetention, revive        bool
}

func (f *localArchiveFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.archive, "archive", "", "URL to which the cluster is backed up continuously")
	flags.StringVar(&f.restore, "restore", "", "URL of an archive to copy, which is only read")
	flags.StringVar(&f.at, "at", "", "time to restore, such as 2026-05-04T12:30:00Z (default: the latest)")
	flags.StringVar(&f.keyFile, "key-file", "", "file with the key that encrypts these archives")
	flags.BoolVar(&f.revive, reviveFlag, false, "with --at, make the credentials and rights that were revoked since then valid again")
	flags.BoolVar(&f.pauseRetention, "pause-retention", false, "keep records, subscriptions and Kafka offsets however old they are")
}

// apply adds the flags to the configuration of the brokers.
func (f *localArchiveFlags) apply(cmd *cobra.Command, spec *localcluster.Spec) error {
	switch {
	case f.restore == "" && cmd.Flags().Changed("restore"), f.at == "" && cmd.Flags().Changed("at"):
		return errors.New("--restore and --at must not be empty")
	case f.restore == "" && f.at != "":
		return errors.New("--at requires --restore")
	case f.at == "" && f.revive:
		return errors.New("--revive-revoked-rights requires --at")
	case f.restore+f.archive == "" && f.keyFile != "":
		return errors.New("--key-file requires --restore or --archive")
	}
	keyFile, err := filepath.Abs(f.keyFile) // The brokers run in other directories.
	if err != nil {
		return err
	}
	set := func(key, text string) { spec.Config[key] = strconv.Quote(text) }
	for section, url := range map[string]string{"archive": f.archive, "restore": f.restore} {
		if url != "" {
			set(section+".url", url)
		}
		if url != "" && f.keyFile != "" {
			set(section+".key_file", keyFile)
		}
	}
	if f.pauseRetention {
		spec.Config["topics.pause_retention"] = "true"
	}
	if f.revive {
		spec.Config["restore.revive_revoked_rights"] = "true"
	}
	spec.OnProgress = func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), line) }
	if f.restore == "" {
		return nil
	}
	if f.at != "" {
		at, err := timetext.ParseTime(f.at, time.Local)
		if err != nil {
			return fmt.Errorf("--at %q: %w", f.at, err)
		}
		set("restore.at", archiveTime(at))
	}
	a, err := openArchive(cmd, f.restore)
	if err != nil {
		return err
	}
	tip, err := a.Tip(cmd.Context())
	if err != nil {
		return fmt.Errorf("--restore: %w", err)
	}
	if spec.Config["cluster"] == "" {
		set("cluster", tip.Timeline.Cluster)
	}
	return nil
}

// warn tells the operator of a copy what the brokers only log.
func (f *localArchiveFlags) warn(cmd *cobra.Command, contextFile string) {
	if f.restore == "" {
		return
	}
	if f.revive {
		fmt.Fprintln(cmd.ErrOrStderr(), "The copy accepts the tokens and passwords of the restored time, even those that have been revoked since.")
	} else {
		fmt.Fprintln(cmd.ErrOrStderr(), "The copy keeps the later revocations that the archive knows, and its brokers' logs list them.")
	}
	if f.pauseRetention {
		return
	}
	err := withAdmin(cmd.Context(), contextFile, func(ctx context.Context, a *client.Admin) error {
		paused, err := isRetentionPaused(ctx, a)
		if paused {
			fmt.Fprintln(cmd.ErrOrStderr(), retentionPausedNote)
		} else if err == nil { // The restored state is of release 0.4, or retention was resumed.
			fmt.Fprintln(cmd.ErrOrStderr(), "Its retention will soon delete the records that have expired since. To keep them, restore with --pause-retention.")
		}
		return err
	})
	if err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "Check with `trunkline cluster health` whether retention is paused:", err)
	}
}
