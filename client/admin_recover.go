package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// recoverPollTimeout bounds one request of RecoverCluster, which the broker answers within seconds even while it works.
const recoverPollTimeout = 15 * time.Second

// RecoverOptions are the options of [Admin.RecoverCluster].
type RecoverOptions struct {
	// DryRun only checks the brokers and reports what would be recovered.
	DryRun bool
	// ReviveRevokedRights accepts that credentials and rights become valid again if only the lost brokers and the
	// archive know of their revocation. Without it, a recovery of the metadata fails while the archive cannot be read.
	ReviveRevokedRights bool
	// Source is "archive" or "survivors". By default, the cluster continues from the one that has all that the other
	// has, and the call fails if each has changes that the other lacks.
	Source string
	// OnProgress, if set, is told every few seconds what the cluster is doing.
	OnProgress func(step string)
}

// ClusterRecovery is the result of [Admin.RecoverCluster].
type ClusterRecovery struct {
	// Resumed says that an earlier recovery was interrupted. Partitions lacks those that it had finished.
	Resumed    bool
	Partitions []RecoveredPartition
	// Revoked describes up to 1000 revocations that the survivors lacked, and that are taken from the archive.
	Revoked []string
	// Archived, unless it is zero, is the time of the archived state from which the whole cluster continues. Partitions
	// then describes only what the survivors had. The call returns before the brokers have restored that state.
	Archived time.Time
}

// RecoveredPartition is a partition that has lost its majority.
type RecoveredPartition struct {
	Topic      string // empty for the metadata
	Partition  protocol.Partition
	Broker     protocol.BrokerID // where it continues
	Empty      bool              // no usable replica has survived, so all of its contents are lost
	Next       protocol.Offset   // acknowledged records from this offset on may be lost
	LastAppend time.Time         // of the record before Next; zero if that is unknown
}

// RecoverCluster gives up brokers whose data is permanently lost. Each partition that has no majority without them, and
// likewise the metadata, continues from its best surviving replica, which may lack acknowledged records. The cluster
// never accepts the lost replicas again. If everything still has a majority, the call changes nothing. If the archive
// has more than the survivors, the cluster continues from that instead; see [RecoverOptions].
//
// It fails if one of the lost brokers is reachable, or if another broker is not. It is safe to repeat after any error.
// The recovery continues if ctx ends.
func (a *Admin) RecoverCluster(ctx context.Context, lost []protocol.BrokerID, o RecoverOptions) (*ClusterRecovery, error) {
	for {
		r, err := a.pollRecovery(ctx, &wire.RecoverCluster{Lost: lost, DryRun: o.DryRun, ReviveRevokedRights: o.ReviveRevokedRights, Source: o.Source})
		switch {
		case err != nil:
			return nil, fmt.Errorf("trunkline: recover cluster: %w", a.c.closedOr(err))
		case r.Done:
			return clusterRecovery(r), nil
		case o.OnProgress != nil:
			o.OnProgress(r.Step)
		}
	}
}

func (a *Admin) pollRecovery(ctx context.Context, r *wire.RecoverCluster) (*wire.RecoverClusterOK, error) {
	survivors := slices.DeleteFunc(a.brokers(), func(b protocol.BrokerID) bool { return slices.Contains(r.Lost, b) })
	if len(survivors) == 0 {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "all brokers are named as lost, but at least one must survive")
	}
	poll, cancel := context.WithTimeout(ctx, recoverPollTimeout)
	defer cancel()
	resp, err := a.c.cluster.DoOn(poll, survivors[0], &wire.Request{RecoverCluster: r})
	switch _, answered := errors.AsType[*protocol.Error](err); {
	case err != nil && !answered && ctx.Err() == nil:
		return nil, protocol.Errorf(protocol.CodeUnavailable, "broker %d does not answer (%v): start it or name it as lost too, and try again",
			survivors[0], err)
	case err != nil:
		return nil, err
	case resp.RecoverCluster == nil:
		return nil, errEmptyResponse
	}
	return resp.RecoverCluster, nil
}

func clusterRecovery(r *wire.RecoverClusterOK) *ClusterRecovery {
	out := &ClusterRecovery{Resumed: r.Resumed, Revoked: r.Revoked}
	if r.ArchivedMillis != 0 {
		out.Archived = time.UnixMilli(int64(r.ArchivedMillis))
	}
	for _, p := range r.Partitions {
		recovered := RecoveredPartition{Topic: p.Name, Partition: p.Partition, Broker: p.Broker, Empty: p.Empty, Next: p.Next}
		if p.LastAppendMillis != 0 {
			recovered.LastAppend = time.UnixMilli(int64(p.LastAppendMillis))
		}
		out.Partitions = append(out.Partitions, recovered)
	}
	return out
}
