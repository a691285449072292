package main

import (
	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/bench/driver/floor"
)

func floorNodeCommand() *cobra.Command {
	return &cobra.Command{
		Use: floor.NodeCommand + " ADDRESS [PEER...]", Hidden: true, Args: cobra.MinimumNArgs(1),
		Short: "Run a node of the driver floor, which starts this command",
		RunE:  func(cmd *cobra.Command, args []string) error { return floor.RunNode(cmd.Context(), args[0], args[1:]) },
	}
}
