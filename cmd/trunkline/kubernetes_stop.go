package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// kubernetesPreStop is the preStop hook of the Helm chart. It applies the rule of the disruption budget to deletions,
// which Kubernetes does not. The pod stops when the hook ends, whatever its result.
func kubernetesPreStop(contextFile *string) *cobra.Command {
	var patience time.Duration
	cmd := &cobra.Command{
		Use: "kubernetes-pre-stop", Hidden: true, Args: cobra.NoArgs,
		Short: "Wait until all brokers except $TRUNKLINE_BROKER have caught up",
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := brokerID(os.Getenv("TRUNKLINE_BROKER"))
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), patience)
			defer cancel()
			return withClient(ctx, *contextFile, func(c *client.Client) error {
				for {
					if err := probeOthers(ctx, c.Brokers(), self, *contextFile); err == nil || !wait.For(ctx, pollInterval) {
						return err
					}
				}
			})
		},
	}
	cmd.Flags().DurationVar(&patience, "wait", 2*time.Minute, "maximum wait")
	return cmd
}

// probeOthers asks each broker itself, because one that has just returned answers pings long before it has caught up.
// The readiness probe would not do, because it passes over the partitions that were offline when a broker started.
func probeOthers(ctx context.Context, brokers []client.Broker, self protocol.BrokerID, contextFile string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, b := range brokers {
		if b.ID == self {
			continue
		}
		if _, err := probeAdmin(ctx, "https://"+b.Admin, "/readyz?caught-up", contextFile); err != nil {
			return fmt.Errorf("broker %d: %w", b.ID, err)
		}
	}
	return nil
}
