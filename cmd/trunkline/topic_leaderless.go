package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// How long a reader runs before somebody looks whether all partitions have a leader, and how often after that. Elections are shorter than
// confirmAfter.
const (
	leaderCheckDelay    = 4 * time.Second
	leaderCheckInterval = 30 * time.Second
	confirmAfter        = time.Second
)

// leaderless returns a sentence for each partition whose records cannot come, by its number: nobody leads it. Such a topic looks empty.
func leaderless(ctx context.Context, a *client.Admin, topic string) (map[protocol.Partition]string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	t, err := a.DescribeTopic(ctx, topic)
	if err != nil {
		return nil, err
	}
	found := map[protocol.Partition]string{}
	for _, p := range t.Partitions {
		if why := leaderlessReason(p); why != "" {
			found[p.Partition] = why
		}
	}
	return found, nil
}

// leaderlessReason says why nobody leads a partition, "" if somebody does or that is not known.
func leaderlessReason(p client.PartitionDescription) string {
	if p.Leader != 0 || slices.ContainsFunc(p.States, func(r client.ReplicaState) bool { return errors.Is(r.Err, protocol.ErrOverloaded) }) {
		return ""
	}
	var silent []protocol.BrokerID
	for _, r := range p.States {
		if r.Err != nil {
			silent = append(silent, r.Broker)
		}
	}
	if len(silent) == 0 {
		return fmt.Sprintf("partition %d has no leader", p.Partition)
	}
	return fmt.Sprintf("partition %d has no leader, no answer from %s", p.Partition, phrase.Brokers(silent))
}

// watchLeaders writes a line for each partition whose records do not come because nobody leads it, until ctx ends. If only is not
// empty, it ignores the other partitions.
func watchLeaders(ctx context.Context, a *client.Admin, topic string, stderr io.Writer, only ...protocol.Partition) {
	said := map[protocol.Partition]string{}
	for pause := leaderCheckDelay; ; pause = leaderCheckInterval {
		if !wait.For(ctx, pause) {
			return
		}
		first, err := leaderless(ctx, a, topic)
		if err != nil || len(first) == 0 {
			clear(said)
			continue
		}
		if !wait.For(ctx, confirmAfter) {
			return
		}
		still, err := leaderless(ctx, a, topic)
		if err != nil {
			continue
		}
		for p, why := range still {
			if first[p] != "" && said[p] == "" && (len(only) == 0 || slices.Contains(only, p)) {
				_, _ = fmt.Fprintf(stderr, "%s: its records are not available yet\n", why)
			}
		}
		said = still
	}
}

// joinReasons joins what is said of partitions, in their order.
func joinReasons(found map[protocol.Partition]string) string {
	var all []string
	for p := protocol.Partition(0); len(all) < len(found); p++ {
		if why := found[p]; why != "" {
			all = append(all, why)
		}
	}
	const most = 5
	if more := len(all) - most; more > 0 {
		all = append(all[:most], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(all, "; ")
}
