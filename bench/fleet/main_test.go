package fleet

import (
	"context"
	"os"
	"testing"
)

// TestMain lets the test's program be the client processes of a fleet, as trunkbench is.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "fleet-client" {
		if Main(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}
