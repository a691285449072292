package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// scaleDownLimit bounds the wait for one broker's replicas to move. Helm's own timeout usually ends first.
const scaleDownLimit = 7 * 24 * time.Hour

// kubernetesScale is the hook that the Helm chart runs before each upgrade and rollback. It is part of the tool because
// the image has neither a shell nor kubectl.
func kubernetesScale(contextFile *string) *cobra.Command {
	var statefulSet, selector string
	cmd := &cobra.Command{
		Use: "kubernetes-scale REPLICAS", Hidden: true, Args: cobra.ExactArgs(1),
		Short: "Decommission the brokers above REPLICAS, and delete their volume claims",
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, out := cmd.Context(), cmd.OutOrStdout()
			last, err := brokerID(args[0])
			if err != nil {
				return err
			}
			claims, err := claimsInCluster(statefulSet)
			if err != nil {
				return err
			}
			ids, err := claims.list(ctx, selector)
			if err != nil {
				return err
			}
			n, _ := slices.BinarySearch(ids, last+1)
			s := scaling{out: out, staying: ids[:n], surplus: ids[n:], deleteClaim: claims.delete}
			err = withClient(ctx, *contextFile, func(c *client.Client) error { return s.run(ctx, c.Admin()) })
			if err != nil && len(s.surplus) == 0 { // the upgrade may be what repairs the cluster
				_, err = fmt.Fprintln(out, "no broker has to leave, so the upgrade continues despite this error:", err)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&statefulSet, "statefulset", "", "name of the StatefulSet")
	cmd.Flags().StringVar(&selector, "selector", "", "label selector of its volume claims")
	return cmd
}

// scaling prepares a cluster for a new size. It concerns only brokers that have a volume claim, and can be repeated
// after an interruption, also with another size.
type scaling struct {
	out              io.Writer
	staying, surplus []protocol.BrokerID
	deleteClaim      func(context.Context, protocol.BrokerID) error
}

func (s scaling) run(ctx context.Context, a clusterAdmin) error {
	if err := s.setStates(ctx, a); err != nil {
		return err
	}
	for _, id := range s.surplus {
		if err := (brokerChange{progress: decommissionProgress}).watch(ctx, s.out, a, id, scaleDownLimit); err != nil {
			return err
		}
		// A retired broker cannot start from its volume, so a later pod with this ordinal needs a new one.
		if err := s.deleteClaim(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// setStates cancels an abandoned scale-down, and lets all surplus brokers leave together, so that no replica moves twice.
// If the cluster refuses to release one of them, all stay.
func (s scaling) setStates(ctx context.Context, a clusterAdmin) error {
	set := func(id protocol.BrokerID, to protocol.BrokerState) error {
		if err := (brokerChange{to: to}).change(ctx, a, id); err != nil && !errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("broker %d: %w", id, err)
		}
		return nil
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	brokers, err := a.ClusterStatus(call)
	if err != nil {
		return err
	}
	for _, b := range brokers {
		if b.State == protocol.BrokerLeaving && slices.Contains(s.staying, b.ID) {
			if err := set(b.ID, protocol.BrokerActive); err != nil {
				return err
			}
		}
	}
	for i, id := range s.surplus {
		if err := set(id, protocol.BrokerLeaving); err != nil {
			for _, earlier := range s.surplus[:i] {
				err = errors.Join(err, set(earlier, protocol.BrokerActive))
			}
			return err
		}
	}
	return nil
}
