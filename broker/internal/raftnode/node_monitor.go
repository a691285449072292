package raftnode

import (
	"errors"
	"reflect"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
)

// disableMonitor keeps Dragonboat's node monitor from hearing of replicas. Each time one starts or stops it would select anew on a channel of every
// replica, which among 2000 costs more than the start itself. All it does is stop a replica that has applied its own removal: see retire.
//
// To be called before any shard starts. The monitor reads the channel without a lock, and nothing is sent on either the old one or none.
//
//go:norace
func disableMonitor(nh *dragonboat.NodeHost) error {
	if mu := reflect.ValueOf(nh).Elem().FieldByName("mu"); mu.Kind() == reflect.Struct {
		if f := mu.FieldByName("cciCh"); f.IsValid() && f.Type() == reflect.TypeFor[chan struct{}]() {
			*(*chan struct{})(f.Addr().UnsafePointer()) = nil
			return nil
		}
	}
	return errors.New("this version of Dragonboat wakes its node monitor another way")
}

// retire stops a replica that has applied its own removal, which ends its open proposals. It may wait for the disk, behind a replica that starts.
func (n *Node) retire(r raftio.NodeInfo) {
	if !n.gate.enter() {
		return
	}
	defer n.gate.leave()
	_ = n.nh.StopReplica(r.ShardID, r.ReplicaID) // its owner may have been faster
}
