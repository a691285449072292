// Command cmd is `trunkbench demo` as a program of its own. `make demo` builds it instead of trunkbench, because it
// needs no library that trunklined does not need too.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/trunkline/trunkline/bench/demo"
	"github.com/trunkline/trunkline/internal/program"
)

func main() {
	cmd := demo.Command()
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	program.Finish(cmd)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	err := cmd.ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}
