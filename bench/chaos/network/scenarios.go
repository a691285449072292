// Package network harms the ways between brokers, and between brokers and clients: by rules of the kernel between network namespaces
// (cut, package netlab), or by proxies before each broker (fronted, package proxy).
package network

import (
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
)

// farLimit is what a leader may cost that is killed where a round trip takes 200 ms: ten of those.
var farLimit = fault.Limit{Max: 2 * time.Second}

// cutFor is how long hosts do not hear each other.
var cutFor = fault.Seconds(4, 8)

// Scenarios are the scenarios of this package.
var Scenarios = []fault.Scenario{
	{
		Name: "silent", Matrix: "10", Fault: silent, Target: fault.Leader, Steady: true, Hold: fault.AWhile,
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("silent_udp_to_target_blackholed"), fault.Some("takeovers")},
		Doc: "nothing from or to a leader arrives, neither to clients nor to brokers, and no connection ends",
	},
	{
		Name: "raft-delay", Matrix: "13", Fault: raftDelay, Target: fault.Nobody, Steady: true, Backdrop: true, Hold: fault.AWhile, Limit: fault.Limit{Max: time.Second},
		Must: []fault.Evidence{fault.Never("raft_delay_claims")},
		Doc:  "200 ms more, with 50 ms of jitter, between all brokers",
	},
	{
		Name: "far-leader", Matrix: "13", Fault: farKillKind, Target: fault.Leader, Steady: true, Hold: fault.Seconds(2, 3), Limit: farLimit,
		Must: []fault.Evidence{fault.Some("takeovers_death")}, Doc: "SIGKILL the leader of a partition while a round trip between brokers takes 200 ms",
	},
	{ // no Backdrop: over links so narrow a broker that was away may not catch up with a full load at all
		Name: "raft-rate", Matrix: "13", Fault: raftRate, Target: fault.Nobody, Steady: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Never("raft_rate_claims")}, Doc: "10 Mbit/s between all brokers",
	},
	{
		Name: "raft-cut", Matrix: "D2", Fault: raftCut, Target: fault.Anyone, Steady: true,
		Must: []fault.Evidence{fault.Never("raft_cut_claims")}, Doc: "the connections between two brokers are cut, and can be made again: nobody may lead anew",
	},
	{
		Name: "raft-link-delay", Matrix: "D2", Fault: raftLinkDelay, Target: fault.Anyone, Steady: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Never("raft_link_delay_claims")}, Doc: "100 ms more between two brokers: nobody may lead anew",
	},
	{
		Name: "raft-link-stall", Matrix: "D2", Fault: raftLinkStall, Target: fault.Anyone, Steady: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Never("raft_link_stall_claims")}, Doc: "one direction between two brokers stands still: nobody may lead anew",
	},
	{
		Name: "client-loss-1", Matrix: "14", Fault: clientLoss(1), Target: fault.Nobody, Steady: true, Backdrop: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Never("client_loss_1_claims")}, Doc: "1 % of the datagrams of clients lost, 5 % twice, 10 % late, 1 % damaged",
	},
	{
		Name: "client-loss-5", Matrix: "14", Fault: clientLoss(5), Target: fault.Nobody, Steady: true, Backdrop: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Never("client_loss_5_claims")}, Doc: "the same with 5 % lost",
	},
	{
		Name: "client-loss-20", Matrix: "14", Fault: clientLoss(20), Target: fault.Nobody, Steady: true, Backdrop: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Never("client_loss_20_claims")}, Doc: "the same with 20 % lost",
	},
	{
		Name: "nat-port", Matrix: "16", Fault: natPort, Target: fault.Nobody, Steady: true, Backdrop: true, Limit: fault.Limit{Max: time.Second},
		Must: []fault.Evidence{fault.Never("nat_port_claims")}, Doc: "clients come from another port, as a NAT does it",
	},
	{
		Name: "nat-address", Matrix: "16", Fault: natAddress, Target: fault.Nobody, Steady: true, Backdrop: true, Limit: fault.Limit{Max: time.Second},
		Must: []fault.Evidence{fault.Never("nat_address_claims")}, Doc: "clients come from another address",
	},
	{
		Name: "slow-link", Matrix: "13", Fault: slowLinkKind, Target: fault.Anyone, Steady: true, Stalls: true, Pace: slowLinkPace, Patience: slowLinkPatience,
		Must: []fault.Evidence{fault.Some("slow_link_tcp_to_target_paced"), fault.AtLeast(2, "slow_link_kills"), fault.Never("slow_link_broken")},
		Doc:  "a broker comes back behind a link of 10 Mbit/s and lacks 20 MiB, and the others are killed, one after the other: it must catch up",
	},
	{
		Name: "partition-leader", Matrix: "10", Fault: cutKind("partition", partition), Target: fault.Leader, Steady: true, Hold: cutFor,
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("packets_lost"), fault.Some("epochs_begun")},
		Doc: "the leader of a partition is cut off from all other brokers, not from clients",
	},
	{
		Name: "deaf-leader", Matrix: "11", Fault: cutKind("deaf", deaf), Target: fault.Leader, Steady: true, Hold: cutFor,
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("packets_lost"), fault.Some("epochs_begun")},
		Doc: "the leader of a partition sends to other brokers and receives nothing from them",
	},
	{
		Name: "mute-leader", Matrix: "11", Fault: cutKind("mute", mute), Target: fault.Leader, Steady: true, Hold: cutFor,
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("packets_lost"), fault.Some("epochs_begun")},
		Doc: "the leader of a partition receives from other brokers and sends nothing to them",
	},
	{
		Name: "half-deaf", Matrix: "11", Fault: cutKind("half-deaf", halfDeaf), Target: fault.Anyone, Steady: true, Hold: cutFor,
		Must: []fault.Evidence{fault.Some("packets_lost"), fault.Never("epochs_begun")},
		Doc:  "a broker does not hear one other broker, which a majority hears: no leader changes",
	},
	{
		Name: "bridge", Matrix: "12", Fault: cutKind("bridge", bridge), Target: fault.Anyone, Brokers: 5, Steady: true, Hold: cutFor, Pace: fault.FivePace,
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("packets_lost")},
		Doc: "two halves that hear only one common broker: each hears a majority",
	},
	{
		Name: "ring", Matrix: "12", Fault: cutKind("ring", ring), Target: fault.Everyone, Brokers: 5, Steady: true, Hold: cutFor, Pace: fault.FivePace,
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("packets_lost")},
		Doc: "each broker hears its two neighbours only: no two hear the same majority",
	},
	{
		Name: "clients-cut", Matrix: "15", Fault: cutKind("clients-cut", clientsCut), Target: fault.Leader, Steady: true, Hold: cutFor, Stalls: true,
		Must: []fault.Evidence{fault.Some("packets_lost"), fault.Never("epochs_begun")},
		Doc:  "clients and the leader of a partition do not hear each other; brokers do",
	},
	{
		Name: "partkill", Matrix: "7", Fault: partKillKind, Target: fault.Anyone, Steady: true, Stalls: true,
		Must: []fault.Evidence{fault.Some("packets_lost"), fault.Some("majorities_formed")},
		Doc:  "Jepsen's: a power cut in the overlap of two majorities, and the second one goes on without who has everything",
	},
}

// Rows is the former name of Scenarios.
//
// Deprecated: Use Scenarios.
var Rows = Scenarios
