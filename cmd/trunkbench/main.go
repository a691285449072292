// Command trunkbench benchmarks Trunkline, compares it with other systems and tests it under faults.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/bench/demo"
	"github.com/trunkline/trunkline/internal/program"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	err := root().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "trunkbench:", err)
		os.Exit(1)
	}
}

func root() *cobra.Command {
	cmd := &cobra.Command{Use: "trunkbench", Short: "Benchmark a Trunkline cluster and test it under faults", SilenceUsage: true, SilenceErrors: true, Version: program.Version(version())}
	cmd.AddCommand(
		demoCommand(), scaleCommand(), membersCommand(), hostileCommand(), chaosCommand(), chaosClientCommand(), fleetCommand(), fleetClientCommand(),
		runCommand(), compareCommand(), failoverCommand(), reportCommand(), workloadsCommand(), driversCommand(), program.ManualCommand("1"),
	)
	program.Finish(cmd)
	return cmd
}

func demoCommand() *cobra.Command {
	var o demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Kill leaders while a file streams through a cluster, and verify that nothing was lost, repeated or reordered",
		Example: `  trunkbench demo
  trunkbench demo --input calls.csv --key-field 3 --field-sep , --kills 20
  trunkbench demo --hang          # leaders are stopped (SIGSTOP), not killed`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := findDaemon(&o.Binary); err != nil {
				return err
			}
			o.Progress = cmd.ErrOrStderr()
			res, err := demo.Run(cmd.Context(), o)
			if err != nil {
				return err
			}
			if err := json.NewEncoder(cmd.OutOrStdout()).Encode(res); err != nil {
				return err
			}
			if !res.OK() {
				return errors.New("a guarantee was violated: see above")
			}
			return nil
		},
	}
	o = demo.Options{}.WithDefaults()
	f := cmd.Flags()
	f.StringVar(&o.Binary, "trunklined", "", "path to trunklined (default: in this program's directory)")
	f.StringVar(&o.Input, "input", "", "text file to stream, one record per line (default: the Go distribution's api/*.txt)")
	f.IntVar(&o.KeyField, "key-field", o.KeyField, "field to use as a line's key, counted from 1")
	f.StringVar(&o.FieldSep, "field-sep", "", "field separator (default: white space)")
	f.IntVar(&o.Brokers, "brokers", o.Brokers, "number of brokers")
	f.IntVar(&o.Partitions, "partitions", o.Partitions, "number of partitions in the topic")
	f.IntVar(&o.Replicas, "replicas", o.Replicas, "replicas per partition")
	f.IntVar(&o.Kills, "kills", o.Kills, "number of leaders to kill")
	f.IntVar(&o.Rate, "rate", o.Rate, "records per second")
	f.BoolVar(&o.Hang, "hang", false, "stop leaders with SIGSTOP instead of killing them")
	f.DurationVar(&o.Hold, "hold", o.Hold, "how long a killed or stopped broker stays down")
	f.BoolVar(&o.Keep, "keep", false, "keep the brokers' logs and data")
	return cmd
}

// findDaemon sets an empty path to the trunklined beside this program.
func findDaemon(path *string) error {
	if *path != "" {
		return nil
	}
	self, err := os.Executable()
	*path = filepath.Join(filepath.Dir(self), "trunklined")
	return err
}
