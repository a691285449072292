package broker

import (
	"fmt"
	"math"
	"syscall"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/httpbudget"
)

const (
	// connectionBytes and consoleClientBytes are the memory that an idle connection and an idle client take.
	connectionBytes    = 50 << 10
	consoleClientBytes = 128 << 10
	// minConnections applies however little memory there is.
	minConnections = 512
	// peerDescriptors covers the connections with one other broker.
	peerDescriptors = 8
	// minSockets is what clients keep, however many replicas the broker has.
	minSockets = 48
)

// descriptors divides the limit on open files.
type descriptors struct {
	limit          int
	sealedSegments int // that stay open between reads
	keyFiles       int // of the key indexes, likewise
	console        int // the sockets of the console's clients
	flexible       int // one for each replica, peerDescriptors for each broker, and the rest for clients
}

// divideDescriptors is the table of file descriptors.
func divideDescriptors(limit int) descriptors {
	d := descriptors{limit: limit, sealedSegments: limit / 16, keyFiles: min(1024, max(16, limit/32)), console: 32 + limit/32}
	reserve := 80 + limit/16 // for the ports, the journal, and the files that are open during one read or write
	d.flexible = max(2*minSockets, limit-reserve-d.sealedSegments-d.keyFiles-d.console)
	return d
}

// plannedReplicas is the number of replicas up to which clients may create partitions. The margin up to maxReplicas is for
// internal topics, concurrent requests and the replicas of failed brokers.
func (d descriptors) plannedReplicas() int { return min(d.flexible/4*3, d.maxReplicas()) }
func (d descriptors) maxReplicas() int     { return d.flexible - minSockets }

// descriptorLimit returns the process's limit on open files, which Go has raised to the hard limit.
func descriptorLimit() int {
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil {
		return math.MaxInt32
	}
	return int(min(files.Cur, math.MaxInt32))
}

// connectionBudgets says which slots each kind of connection takes.
type connectionBudgets struct {
	files                        descriptors
	quic, tcp, mqttQUIC, mqttTCP budget.Demand // tcp includes Kafka
	http                         httpbudget.Budgets

	sockets, consoleClients *budget.Slots // see resizeSockets
	maxConsoleClients       int           // for which there is memory
}

// memoryForFleets returns what the configured connections get before the memory is divided into parts. A small broker
// needs all of its memory for the parts.
func memoryForFleets(cfg *Config, memory int64) int64 {
	const smallBroker = 512 << 20
	connections := int64(cfg.Limits.MaxConnections)
	if cfg.serves(mqttProtocols...) {
		connections += int64(cfg.MQTT.MaxConnections)
	}
	return min(connections, max(0, memory-smallBroker)/2/connectionBytes) * connectionBytes
}

// addConnections adds the pools of slots, given the bytes for connections and for the console's clients.
func (t *budgets) addConnections(cfg *Config, files descriptors, memory, consoleMemory int) {
	table := new(budget.SlotTable)
	slots := func(name, unit string, limit int) *budget.Slots {
		s := table.NewSlots(name, unit, limit)
		t.report(s.Usage)
		return s
	}
	native := slots("connections", "connections", cfg.Limits.MaxConnections)
	mqtt := slots("mqtt_connections", "connections", cfg.MQTT.MaxConnections)
	all := slots("connection_memory", "connections", budget.LimitWithin(max(minConnections, memory/connectionBytes)))
	t.sockets, t.consoleClients = slots("sockets", "connections", 1), slots("console_clients", "clients", 1)
	t.quic, t.tcp = budget.Demand{native, all}, budget.Demand{native, t.sockets, all}
	t.mqttQUIC, t.mqttTCP = budget.Demand{mqtt, all}, budget.Demand{mqtt, t.sockets, all}
	t.http.Connections, t.http.Clients = budget.Demand{t.sockets, all}, budget.Demand{t.consoleClients}
	t.files, t.maxConsoleClients = files, consoleMemory/consoleClientBytes
	t.setClusterSize(0, 0, len(cfg.Members))
}

// resizeSockets leaves to clients the descriptors that the local replicas and the other brokers do not need.
func (t *connectionBudgets) resizeSockets(replicas, brokers int) {
	const minConsoleClients = 8
	t.sockets.SetLimit(budget.LimitWithin(max(minSockets, t.files.flexible-replicas-brokers*peerDescriptors)))
	t.consoleClients.SetLimit(max(minConsoleClients, min(t.maxConsoleClients, t.files.console/max(1, brokers))))
}

// loweredLimits lists each configured limit that the broker cannot reach.
func (t *budgets) loweredLimits(cfg *Config) (lowered []KeyError) {
	check := func(key string, configured int, tcp, quic budget.Demand) {
		if tcp.Limit() < configured {
			lowered = append(lowered, KeyError{Key: key, Reason: fmt.Sprintf("the limits on open files (%d) and memory allow fewer connections than the "+
				"configured %d: %d over TCP, and %d over QUIC", t.files.limit, configured, tcp.Limit(), quic.Limit())})
		}
	}
	check("limits.max_connections", cfg.Limits.MaxConnections, t.tcp, t.quic)
	if cfg.serves(mqttProtocols...) {
		check("mqtt.max_connections", cfg.MQTT.MaxConnections, t.mqttTCP, t.mqttQUIC)
	}
	return lowered
}
