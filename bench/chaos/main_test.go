package chaos

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/trunkline/trunkline/bench/chaos/worker"
)

// networkRows are the scenarios that tests run with network faults, for which the program must isolate itself.
var networkRows []string

// TestMain lets the test's program be the client process that faults start, as trunkbench is.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "chaos-client" {
		if worker.Main(context.Background(), os.Stdin, os.NewFile(worker.ReportsFD, "reports")) != nil {
			os.Exit(1)
		}
		return
	}
	code, inside, err := Isolate(networkRows)
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		code = 1
	case inside:
		code = m.Run()
	}
	os.Exit(code)
}
