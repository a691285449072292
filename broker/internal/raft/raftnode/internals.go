package raftnode

import (
	"errors"
	"reflect"
	"sync"
	"unsafe"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/goutils/syncutil"
)

// This file reaches the parts of Dragonboat that are needed to tick replicas selectively. The linker checks that the
// functions exist, and the types of the fields are checked when a node or a replica starts.

//go:linkname handleListenerEvents github.com/lni/dragonboat/v4.(*NodeHost).handleListenerEvents
func handleListenerEvents(nh *dragonboat.NodeHost)

//go:linkname applyReady github.com/lni/dragonboat/v4.(*node).applyReady
func applyReady(node unsafe.Pointer)

//go:linkname setShardReady github.com/lni/dragonboat/v4.(*readyShard).setShardReady
func setShardReady(set unsafe.Pointer, shard uint64)

var errInternals = errors.New("this version of Dragonboat has other internals than raftnode expects")

// field returns the unexported field at a path of structs and pointers to them. ok is false unless it exists and is a
// T.
func field[T any](v reflect.Value, path ...string) (f reflect.Value, ok bool) {
	for _, name := range path {
		v = reflect.Indirect(v)
		if v.Kind() != reflect.Struct {
			return v, false
		}
		v = v.FieldByName(name)
	}
	if !v.CanAddr() || !v.Type().AssignableTo(reflect.TypeFor[T]()) {
		return v, false
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem(), true
}

// stopHostWorkers ends two goroutines of a NodeHost whose cost grows with the number of replicas. Its ticker steps
// every replica, and Node.tick replaces it. Its monitor selects anew on a channel of every replica whenever one starts
// or stops, and Node.retire replaces it. They share their stopper with the goroutine that delivers events, which is
// therefore started again.
//
// It must be called before any shard starts.
func stopHostWorkers(nh *dragonboat.NodeHost) error {
	stopper, hasStopper := field[*syncutil.Stopper](reflect.ValueOf(nh), "stopper")
	stopped, hasChannel := field[chan struct{}](reflect.ValueOf(nh), "events", "sys", "stopc")
	if !hasStopper || !hasChannel {
		return errInternals
	}
	old, _ := reflect.TypeAssert[*syncutil.Stopper](stopper)
	old.Stop()
	next := syncutil.NewStopper()
	stopper.Set(reflect.ValueOf(next))
	stopped.Set(reflect.ValueOf(next.ShouldStop()))
	next.RunWorker(func() { handleListenerEvents(nh) })
	return nil
}

// readySets has, for each of Dragonboat's workers of one kind, the set of shards for which it has work.
type readySets []unsafe.Pointer

func (n *Node) findWorkers(nh *dragonboat.NodeHost) error {
	var stepErr, applyErr error
	n.readyToStep, stepErr = findReadySets(nh, "stepWorkReady", execShards)
	n.readyToApply, applyErr = findReadySets(nh, "applyWorkReady", n.applyWorkers)
	return errors.Join(stepErr, applyErr)
}

func findReadySets(nh *dragonboat.NodeHost, kind string, workers int) (readySets, error) {
	sets, ok := field[any](reflect.ValueOf(nh), "engine", kind, "maps")
	if !ok || sets.Type().String() != "[]*dragonboat.readyShard" || sets.Len() != workers {
		return nil, errInternals
	}
	r := make(readySets, workers)
	for i := range r {
		r[i] = sets.Index(i).UnsafePointer()
	}
	return r, nil
}

// pad adds a shard that does not exist to the set of a shard's worker, without waking it. A worker that wakes to an
// empty set visits all its replicas, and that happens whenever one of its rounds has served two signals.
func (r readySets) pad(shard uint64) {
	if len(r) > 0 {
		setShardReady(r[shard%uint64(len(r))], 0)
	}
}

type (
	// messageQueue is a replica's inbox. Its own clock releases the delayed results of snapshot streams.
	messageQueue interface{ Tick() }
	// taskQueue holds what a replica has yet to apply.
	taskQueue interface{ Size() uint64 }
	// stateMachine knows the last applied entry, even if that was no command.
	stateMachine interface{ GetLastApplied() uint64 }
)

// replicaInternals are the parts of one running replica that a tick needs.
type replicaInternals struct {
	node       unsafe.Pointer
	messages   messageQueue
	tasks      taskQueue
	machine    stateMachine
	visits     *uint64 // how often the step worker has emptied messages, under their lock
	visitsLock sync.Locker
}

func findReplica(nh *dragonboat.NodeHost, shard uint64) (*replicaInternals, error) {
	user, err := nh.GetNodeUser(shard)
	if err != nil {
		return nil, err
	}
	node, hasNode := field[interface{ StepReady() }](reflect.ValueOf(user), "node")
	messages, hasMessages := field[messageQueue](node, "mq")
	tasks, hasTasks := field[taskQueue](node, "toApplyQ")
	machine, hasMachine := field[stateMachine](node, "sm")
	visits, hasVisits := field[uint64](node, "mq", "cycle")
	lock, hasLock := field[sync.Mutex](node, "mq", "mu")
	hasQueues := hasMessages && hasTasks && hasVisits && hasLock
	complete := hasNode && hasQueues && hasMachine
	if !complete || node.Type().String() != "*dragonboat.node" {
		return nil, errInternals
	}
	r := &replicaInternals{node: node.UnsafePointer()}
	r.messages, _ = reflect.TypeAssert[messageQueue](messages)
	r.visits, _ = reflect.TypeAssert[*uint64](visits.Addr())
	r.visitsLock, _ = reflect.TypeAssert[sync.Locker](lock.Addr())
	r.tasks, _ = reflect.TypeAssert[taskQueue](tasks)
	r.machine, _ = reflect.TypeAssert[stateMachine](machine)
	return r, nil
}
