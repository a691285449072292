package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/xslices"
)

type peerRow struct {
	Broker      uint64 `json:"broker"`
	State       string `json:"state"`
	SinceMS     int64  `json:"since_ms"`
	SilentMS    int64  `json:"silent_ms"`
	StalledDisk bool   `json:"stalled_disk"`
	Starved     bool   `json:"starved"`
}

type brokerRow struct {
	ID              uint64    `json:"id"`
	Listen          string    `json:"listen"`
	Alive           bool      `json:"alive"`
	Error           string    `json:"error,omitempty"`
	Cluster         string    `json:"cluster"`
	Version         string    `json:"version"`
	UptimeMS        int64     `json:"uptime_ms"`
	MetadataVersion uint64    `json:"metadata_version"`
	MetadataLeader  uint64    `json:"metadata_leader"`
	Replicas        int       `json:"replicas"`
	Leading         int       `json:"leading"`
	Draining        bool      `json:"draining"`
	Clients         int       `json:"clients"`
	MaxClients      int       `json:"max_clients"` // 0: not known
	Peers           []peerRow `json:"peers"`

	Overload *health.OverloadReport `json:"overload,omitempty"`
}

func clusterCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "cluster", Short: "Set up, check, restart, upgrade and back up the cluster",
		Example: `  trunkline cluster status --json
  trunkline cluster health      # exit code 0 healthy, 2 warnings, 3 critical
  trunkline cluster budgets     # who uses the memory and the connections
  trunkline cluster verify      # compare all replicas now
  trunkline cluster quarters    # what happened in the last day
  trunkline cluster plan        # current and planned replica moves
  trunkline cluster finalize    # after an upgrade: enable its features
  trunkline cluster roll --restart-cmd 'ssh {host} systemctl restart trunklined'`,
	}
	status := &cobra.Command{
		Use: "status", Short: "Show every broker, its view of the others, and whom it holds back", Args: cobra.NoArgs,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			brokers, err := a.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			rows := xslices.Map(brokers, newBrokerRow)
			if wantsJSON(cmd) {
				return printJSON(cmd.OutOrStdout(), map[string]any{"brokers": rows})
			}
			err = table(cmd.OutOrStdout(), "BROKER\tLISTEN\tSTATE\tLEADS\tREPLICAS\tCLIENTS\tMETADATA\tBELIEVES", rows, func(r brokerRow) string {
				return fmt.Sprintf("%d\t%s\t%s\t%d\t%d\t%s\tv%d, leader %s\t%s", r.ID, r.Listen, r.state(), r.Leading, r.Replicas, r.clients(), r.MetadataVersion, orNone(r.MetadataLeader), r.peerStates())
			})
			if err != nil {
				return err
			}
			return printOverload(cmd.OutOrStdout(), brokers)
		}),
	}
	cmd.AddCommand(clusterInit(), clusterResumeRetention(contextFile), clusterDefinitions(contextFile))
	cmd.AddCommand(withJSON(status), clusterHealth(contextFile), clusterConnectivity(contextFile), clusterVerify(contextFile), clusterDiff(contextFile), clusterKeep(contextFile),
		clusterRecover(contextFile), clusterBudgets(contextFile), clusterQuarters(contextFile), clusterPlan(contextFile), clusterRoll(contextFile), clusterFinalize(contextFile), clusterBackup(contextFile), clusterRestore(contextFile))
	return cmd
}

func newBrokerRow(b client.BrokerStatus) brokerRow {
	r := brokerRow{ID: uint64(b.ID), Listen: b.Listen, Alive: b.Err == nil, Cluster: b.Cluster, Version: b.Version, UptimeMS: b.Uptime.Milliseconds(),
		MetadataVersion: b.MetadataVersion, MetadataLeader: uint64(b.MetadataLeader), Replicas: b.Replicas, Leading: b.Leading, Draining: b.Draining,
		Clients: b.Clients, MaxClients: b.MaxClients, Overload: health.ReportOverload(b.Overload)}
	if b.Err != nil {
		r.Error = b.Err.Error()
	}
	for _, p := range b.Peers {
		r.Peers = append(r.Peers, peerRow{uint64(p.Broker), p.State, p.Since.Milliseconds(), p.Silent.Milliseconds(), p.StalledDisk, p.Starved})
	}
	return r
}

func (r brokerRow) state() string {
	switch {
	case r.Error != "":
		return "no answer"
	case r.Draining:
		return "draining"
	case r.Overload != nil && health.Pacing(r.Overload.Cause):
		return "pacing"
	case r.Overload != nil:
		return "overloaded"
	}
	return "up"
}

func (r brokerRow) clients() string {
	if r.MaxClients == 0 {
		return "-"
	}
	return strconv.Itoa(r.Clients)
}

func (r brokerRow) peerStates() string {
	words := xslices.Map(r.Peers, func(p peerRow) string { return fmt.Sprintf("%d %s", p.Broker, p.State) })
	return strings.Join(words, ", ")
}
