package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/bench/scale"
)

func scaleCommand() *cobra.Command {
	o := scale.Options{}.WithDefaults()
	sizes := scale.SizesOptions{}.WithDefaults()
	day := scale.DayOptions{Every: scale.DayOptions{}.WithDefaults().Every}
	cmd := &cobra.Command{
		Use:   "scale",
		Short: "Measure what hundreds of partitions cost while idle, and the pause when a broker is killed",
		Example: `  trunkbench scale
  trunkbench scale --partitions 1000 --kills 1 --max-idle-cpu 13.3
  trunkbench scale --topics 200,2000
  trunkbench scale --day 1h`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Binary == "" {
				self, err := os.Executable()
				if err != nil {
					return err
				}
				o.Binary = filepath.Join(filepath.Dir(self), "trunklined")
			}
			o.Progress = cmd.ErrOrStderr()
			switch {
			case day.Time != 0:
				day.MaxGrowth = sizes.MaxGrowth
				return runDay(cmd, o, day)
			case len(sizes.Topics) > 0:
				return runSizes(cmd, o, sizes)
			}
			res, err := scale.Run(cmd.Context(), o)
			if err != nil {
				return err
			}
			return tell(cmd, res, res.Missed)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Binary, "trunklined", "", "path of the daemon (default: beside this program)")
	f.IntVar(&o.Brokers, "brokers", o.Brokers, "brokers")
	f.IntVar(&o.Partitions, "partitions", o.Partitions, "partitions of the topic")
	f.IntVar(&o.Replicas, "replicas", o.Replicas, "replicas of each partition")
	f.DurationVar(&o.Idle, "idle", o.Idle, "how long idle brokers are measured")
	f.IntVar(&o.Kills, "kills", o.Kills, "leaders to kill")
	f.IntVar(&o.Rate, "rate", o.Rate, "records a second during the kills, over all partitions")
	f.DurationVar(&o.Hold, "hold", o.Hold, "how long a killed or stopped broker stays down")
	f.Float64Var(&o.MaxIdleCPU, "max-idle-cpu", o.MaxIdleCPU, "fail above this percentage of one core per idle broker")
	f.DurationVar(&o.MaxPause, "max-pause", o.MaxPause, "fail if a kill pauses publishing for longer")
	f.Float64Var(&o.MaxMemory, "max-memory", o.MaxMemory, "fail above this many MiB of resident memory per replica")
	f.DurationVar(&o.MaxRestart, "max-restart", o.MaxRestart, "fail if serving every partition takes longer after all brokers are killed and restarted")
	f.IntSliceVar(&sizes.Topics, "topics", nil, "compare these numbers of topics, like 200,2000, each on a new cluster of one broker (--brokers): creation, idle cost, restart")
	f.IntVar(&sizes.Rounds, "rounds", sizes.Rounds, "with --topics: how often each number is measured; medians count")
	f.DurationVar(&day.Time, "day", 0, "squeeze a day of quiet traffic into this time, on 1000 partitions (--partitions) of one broker (--brokers): memory, commits and start must stay level")
	f.DurationVar(&day.Every, "every", day.Every, "with --day: time of the day between two records of a partition")
	f.Float64Var(&sizes.MaxGrowth, "max-growth", sizes.MaxGrowth, "with --topics or --day: fail if a figure grows by more than this factor")
	f.StringToStringVar(&o.Config, "set", nil, "additional broker configuration keys, like raft.tick=200ms")
	f.BoolVar(&o.Keep, "keep", false, "keep the brokers' logs and data")
	cmd.MarkFlagsMutuallyExclusive("topics", "day")
	return cmd
}

// runDay runs --day, which has its own defaults of brokers and partitions.
func runDay(cmd *cobra.Command, o scale.Options, day scale.DayOptions) error {
	day.Binary, day.Config, day.Keep, day.Progress = o.Binary, o.Config, o.Keep, o.Progress
	if cmd.Flags().Changed("brokers") {
		day.Brokers = o.Brokers
	}
	if cmd.Flags().Changed("partitions") {
		day.Partitions = o.Partitions
	}
	res, err := scale.RunDay(cmd.Context(), day)
	if err != nil {
		return err
	}
	return tell(cmd, res, res.Missed)
}

// runSizes runs --topics, which has its own default of brokers.
func runSizes(cmd *cobra.Command, o scale.Options, sizes scale.SizesOptions) error {
	sizes.Binary, sizes.Idle, sizes.Config, sizes.Keep, sizes.Progress = o.Binary, o.Idle, o.Config, o.Keep, o.Progress
	if cmd.Flags().Changed("brokers") {
		sizes.Brokers = o.Brokers
	}
	res, err := scale.RunSizes(cmd.Context(), sizes)
	if err != nil {
		return err
	}
	return tell(cmd, res, res.Missed)
}

// tell prints a result and fails if a limit was missed.
func tell(cmd *cobra.Command, result any, missed []string) error {
	if err := json.NewEncoder(cmd.OutOrStdout()).Encode(result); err != nil {
		return err
	}
	if len(missed) > 0 {
		return errors.New("missed: " + strings.Join(missed, "; "))
	}
	return nil
}
