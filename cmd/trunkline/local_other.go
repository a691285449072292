//go:build !linux

package main

import (
	"errors"

	"github.com/spf13/cobra"
)

var errNoBrokersHere = errors.New("brokers run only on Linux: run this command there, or start brokers in containers and name them in a context file")

func localCommand() *cobra.Command {
	return &cobra.Command{
		Use: "local", Short: "Run a cluster of real broker processes on this machine (Linux only)", DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error { return errNoBrokersHere },
	}
}

func (f *rollFlags) restartLocally(*roller) error { return errNoBrokersHere }

func daemonBinary() (string, error) {
	return "", errors.New("this command runs trunklined, so it works only on Linux")
}
