// Command trunkbench benchmarks Trunkline, compares it with other systems and tests it under faults.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/bench/demo"
	"github.com/trunkline/trunkline/internal/program"
	"github.com/trunkline/trunkline/internal/version"
)

// release is a variable so that the build can append the commit.
var release = version.Release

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
	cmd := &cobra.Command{Use: "trunkbench", Short: "Benchmark a Trunkline cluster and test it under faults", SilenceUsage: true, SilenceErrors: true, Version: program.Version(release)}
	cmd.AddCommand(
		demo.Command(), scaleCommand(), membersCommand(), hostileCommand(), chaosCommand(), chaosClientCommand(), fleetCommand(), fleetClientCommand(),
		neighboursCommand(), neighboursClientCommand(), latencyRelayCommand(), floorNodeCommand(),
		runCommand(), compareCommand(), failoverCommand(), reportCommand(), workloadsCommand(), driversCommand(), program.ManualCommand("1"),
	)
	program.Finish(cmd)
	return cmd
}
