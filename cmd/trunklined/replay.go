package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/broker/salvage"
	"github.com/trunkline/trunkline/internal/textfile"
)

// progressEvery is how often a replay reports its progress.
const progressEvery = 5 * time.Second

func replayCommand() *cobra.Command {
	var o salvage.ReplayOptions
	var keyFile, out, ends string
	cmd := &cobra.Command{
		Use:   "replay URL --dir DIR",
		Short: "Replay an archive without starting a broker, and export its topics",
		Long: `Restore one replica of each partition from an archive into a working directory, and compare their hashes
with those that the cluster had. With --out, also write an export of each topic to OUT/TOPIC, as 'trunklined salvage'
does. The command never writes to the archive, and resumes if you run it again.

'trunkline archive restore-topic' and 'trunkline archive verify --replay' run this command.`,
		Example: "  trunklined replay s3://backups/prod --dir /var/tmp/replay --topic calls --out /backup/exports",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if o.URL = args[0]; keyFile != "" {
				if o.Key, err = textfile.ReadRaw(keyFile); err != nil {
					return fmt.Errorf("--key-file: %w", err)
				}
			}
			s := salvager{out: out, ends: ends, topic: o.Topic, report: cmd.OutOrStdout()}
			return s.replay(cmd.Context(), o)
		},
	}
	cmd.Flags().StringVar(&o.Dir, "dir", "", "working directory, which you can delete afterwards (required)")
	cmd.Flags().Uint64Var(&o.Cut, "cut", 0, "number of the cut to restore (default: the latest)")
	cmd.Flags().StringVar(&o.Topic, "topic", "", "replay only this topic (default: all)")
	cmd.Flags().StringVar(&out, "out", "", "directory for the exports, outside the working directory")
	cmd.Flags().StringVar(&ends, "ends", "", "JSON file for the offsets at which the partitions of --topic end")
	cmd.Flags().StringVar(&keyFile, "key-file", "", "file with the key of an encrypted archive")
	if err := cmd.MarkFlagRequired("dir"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

func (s *salvager) replay(ctx context.Context, o salvage.ReplayOptions) error {
	var reached uint64
	printed := time.Now()
	o.Warn = s.warn
	o.Progress = func(cut, target uint64, bytes int64) {
		if reached = cut; time.Since(printed) >= progressEvery {
			printed = time.Now()
			s.printf("replaying: %d MiB, cut %d of %d\n", bytes>>20, cut, target)
		}
	}
	source, err := salvage.Replay(ctx, o)
	if err != nil {
		return err
	}
	if s.ends != "" {
		text, _ := json.Marshal(source.Ends(o.Topic)) // it has only numbers
		if err := os.WriteFile(s.ends, text, 0o600); err != nil {
			return err
		}
	}
	if s.printf("replayed %s to cut %d\n", cmp.Or(o.Topic, "all topics"), reached); s.out == "" {
		return nil
	}
	return s.copySource(ctx, source, "the archive")
}
