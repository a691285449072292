package broker

import (
	"math"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/budget"
)

// memoryParts is the number of parts into which the table of budgets divides Go's memory limit. The table hands out at
// most maxMemoryParts of them. The rest is for Raft, for the state of partitions and for garbage.
const (
	memoryParts    = 64
	maxMemoryParts = 56
)

// The budget of objects has parts beyond those, because the budgets of all protocols are never full at once. Even then,
// the sum would fit in the available memory, of which Go's limit is three quarters. Awake replicas may fill two thirds of
// it, sleeping ones three fifths, and both together four fifths, which leaves room for streams.
const (
	objectParts    = 29
	minObjectBytes = 48 << 20
	// replicaBytes is the memory of an idle replica that runs, and sleeperBytes that of one that sleeps, with its metadata.
	replicaBytes = 128 << 10
	sleeperBytes = 4 << 10
)

// budgets divides the broker's memory and file descriptors among the resources that its clients share.
type budgets struct {
	budget.Set
	connectionBudgets
	fetchSessions *budget.Pool

	// Caches evict instead of waiting, so they need only a size.
	tailCache, keyCache, filterCache int
	// raftQueue bounds the messages that wait for one peer. Clients cannot use it.
	raftQueue      int
	receiveBuffers int // see native.ReceiveBuffers

	memory int64 // Go's memory limit
	part   int64 // the size of one part
	parts  int64 // the parts of it that are handed out
	spare  int64 // the bytes that go to connections besides their parts

	replicaCharge atomic.Int64 // in Objects; see setClusterSize

	mu     sync.Mutex            // guards usages, which may be read while the broker starts
	usages []func() budget.Usage // one for each budget
}

// newBudgets is the table of budgets. Each row has its parts of the memory, and its size if memory is plentiful.
func newBudgets(cfg *Config, memory int64) *budgets {
	t := &budgets{memory: memory, spare: memoryForFleets(cfg, memory)}
	t.part = (memory - t.spare) / memoryParts
	t.Objects = t.pool("objects", "bytes", int(max(memory/memoryParts*objectParts, minObjectBytes)))
	t.receiveBuffers = t.takeMemory(3, 1<<30)
	t.Requests = t.memoryPool("requests", 4, 512<<20)
	t.Publishes = t.memoryPool("publishes", 4, max(512<<20, 4*cfg.Limits.ConnInFlight))
	t.Forwards = t.memoryPool("forwards", 1, 256<<20)

	consumers := t.takeMemory(4, 512<<20)
	t.Deliveries = t.pool("deliveries", "bytes", consumers-consumers/8)
	t.fetchSessions = t.pool("kafka_fetch_sessions", "bytes", consumers/8)
	t.Filters = t.memoryPool("filters", 1, 384<<20)

	t.MQTTPublishes = t.memoryPool("mqtt_publishes", 3, 128<<20)
	t.MQTTDeliveries = t.memoryPool("mqtt_deliveries", 3, 256<<20)
	t.MQTTReadAhead = t.memoryPool("mqtt_read_ahead", 1, 256<<20)
	t.MQTTLoads = t.memoryPool("mqtt_loads", 1, 256<<20)
	t.MQTTStore = t.memoryPool("mqtt_store", 1, 256<<20)
	t.MQTTMembers = t.pool("mqtt_members", "memberships", int(min(8000, memory/(512<<10))))
	t.MQTTSubscriptions = t.memoryPool("mqtt_subscriptions", 4, 4<<30)

	t.JobRecords = t.memoryPool("job_records", 1, 256<<20)
	t.OpenJobs = t.memoryPool("open_jobs", 1, 1<<30)
	t.PendingOutputs = t.memoryPool("pending_outputs", 1, 256<<20)

	t.KafkaGroups = t.memoryPool("kafka_groups", 1, 1<<30)
	t.TransactionalIDs = t.memoryPool("transactional_ids", 1, 1<<30)
	t.CoordinatorWrites = t.memoryPool("coordinator_writes", 1, 256<<20)

	t.tailCache = t.takeMemory(2, cfg.Limits.TailCache)
	t.keyCache = t.takeMemory(3, cfg.Limits.KeyCache)
	t.filterCache = t.takeMemory(1, 64<<20)
	t.raftQueue = t.takeMemory(4, raftnet.DefaultQueueBytes)

	t.http.Memory = t.memoryPool("http_requests", 3, 512<<20)
	t.http.Parsers = t.pool("http_parsers", "requests", processors+1)
	consoleClients := t.takeMemory(1, 256<<20)
	connections := t.takeMemory(6, math.MaxInt64) // last, because it also gets what the other rows leave
	t.addConnections(cfg, divideDescriptors(descriptorLimit()), connections+int(t.spare), consoleClients)
	return t
}

// memoryLimit returns Go's memory limit, which [LimitMemory] sets.
func memoryLimit() int64 { return debug.SetMemoryLimit(-1) }

func (t *budgets) takeMemory(parts int64, most Bytes) int {
	t.parts += parts
	t.spare += max(0, t.part*parts-int64(most))
	return int(min(int64(most), t.part*parts))
}

func (t *budgets) memoryPool(name string, parts int64, most Bytes) *budget.Pool {
	return t.pool(name, "bytes", t.takeMemory(parts, most))
}

func (t *budgets) pool(name, unit string, limit int) *budget.Pool {
	p := budget.NewPool(name, unit, limit)
	t.report(p.Usage)
	return p
}

func (t *budgets) report(usage func() budget.Usage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usages = append(t.usages, usage)
}

// awakeLimit returns how many replicas may run while so many others sleep.
func (t *budgets) awakeLimit(asleep int) meta.ReplicaLimit {
	fifth := t.Objects.Limit() / 5
	queues := max(0, t.Objects.Deducted()-int(t.replicaCharge.Load())) // The queues of a partition wake with it.
	free := min(4*fifth, 5*fifth-queues) - asleep*sleeperBytes
	byMemory := min(t.Objects.Limit()/3*2, max(free, fifth)) / replicaBytes
	if byFiles := t.files.plannedReplicas(); byFiles < byMemory {
		return filesAllow(byFiles)
	}
	return memoryAllows(byMemory)
}

// restoreLimit returns how many replicas may be open together during a restore. They may also use the memory of clients,
// of which there are none yet.
func (t *budgets) restoreLimit() meta.ReplicaLimit {
	byMemory := t.Objects.Limit() / 2 * 3 / replicaBytes
	if byFiles := t.files.maxReplicas(); byFiles < byMemory {
		return filesAllow(byFiles)
	}
	return memoryAllows(byMemory)
}

func (t *budgets) capacity() meta.Capacity {
	return meta.Capacity{Awake: t.awakeLimit(0), Total: memoryAllows(t.Objects.Limit() / 5 * 3 / sleeperBytes)}
}

func filesAllow(replicas int) meta.ReplicaLimit {
	return meta.ReplicaLimit{Replicas: replicas, Cause: "the limit on open files", Remedy: "raise that limit (ulimit -n) on all brokers"}
}

func memoryAllows(replicas int) meta.ReplicaLimit {
	return meta.ReplicaLimit{Replicas: replicas, Cause: "its memory", Remedy: "give all brokers more memory"}
}

// setClusterSize leaves to clients what the local replicas and the other brokers do not need. One goroutine calls it.
func (t *budgets) setClusterSize(awake, asleep, brokers int) {
	charge := awake*replicaBytes + asleep*sleeperBytes
	t.Objects.Deduct(charge - int(t.replicaCharge.Swap(int64(charge))))
	t.resizeSockets(awake, brokers)
}

// connectionWindow returns the flow-control window with which a native connection begins.
func (t *budgets) connectionWindow() int {
	return min(max(t.receiveBuffers/4, 4<<20), transport.DefaultConnWindowNow)
}

// reportCache adds a cache to the usage. A cache has no holders.
func (t *budgets) reportCache(name string, limit int, used func() int64) {
	t.report(func() budget.Usage { return budget.Usage{Name: name, Unit: "bytes", Limit: limit, Used: int(used())} })
}

// usage returns the state of all budgets, in the order of the table.
func (t *budgets) usage() []budget.Usage {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make([]budget.Usage, len(t.usages))
	for i, usage := range t.usages {
		all[i] = usage()
	}
	return all
}
