package fleet

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// What a client takes of the machine: sockets are those to all brokers, memory is that of both ends.
const (
	spareFiles = 500     // of a process besides its connections
	clientKiB  = 1 << 10 // 10 000 clients fit into 10 GiB
)

// room looks whether the machine can hold the fleet, before anything is started.
func (o *Options) room() error {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return fmt.Errorf("limit of open files: %w", err)
	}
	if o.onlyMQTT() {
		return o.roomForDevices(files.Max)
	}
	// After the death of the others one node has all connections.
	client := (o.Clients/o.Processes+1)*o.Nodes + spareFiles
	if need := uint64(max(client, o.Clients+spareFiles)); files.Max < need {
		return fmt.Errorf("%d clients need %d open files in one process, and %d are allowed: raise the hard limit (ulimit -Hn), or take more --processes or fewer --clients",
			o.Clients, need, files.Max)
	}
	if ports, err := localPorts(os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")); err == nil {
		if ports < o.Clients {
			return fmt.Errorf("%d clients need a local port each, and the kernel gives out %d: widen net.ipv4.ip_local_port_range, or take fewer --clients",
				o.Clients, ports)
		}
		if ports < o.Clients*o.Nodes {
			o.Say("the kernel gives out %d local ports: too few for clients that connect to all %d brokers (net.ipv4.ip_local_port_range)", ports, o.Nodes)
		}
	}
	if free, err := available(os.ReadFile("/proc/meminfo")); err == nil && free < o.Clients*clientKiB {
		return fmt.Errorf("%d clients need about %d MiB of memory, with their part of the brokers, and %d are available: take fewer --clients",
			o.Clients, o.Clients*clientKiB>>10, free>>10)
	}
	return nil
}

// roomForDevices checks only the client processes. A broker that runs out of files is reported with the devices that it has accepted.
func (o *Options) roomForDevices(files uint64) error {
	if !slices.ContainsFunc(o.Scenarios, func(name string) bool { return name != "mqtt-offline" }) {
		return nil // few devices are connected at a time
	}
	if need := uint64(2*(o.Clients/o.Processes+1) + spareFiles); files < need {
		return fmt.Errorf("%d clients need up to %d open files in one process, and %d are allowed: raise the hard limit (ulimit -Hn), or take more --processes",
			o.Clients, need, files)
	}
	limit := int(min(files, math.MaxInt32))
	if ports, err := localPorts(os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")); err == nil {
		limit = min(limit, ports)
	}
	if limit < o.Clients+spareFiles {
		o.Say("warning: one broker cannot have %d or more connections here (ulimit -Hn, net.ipv4.ip_local_port_range)", limit)
	}
	return nil
}

// localPorts is how many ports the kernel chooses from.
func localPorts(text []byte, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	var first, last int
	_, err = fmt.Sscan(string(text), &first, &last)
	return last - first + 1, err
}

// available returns the KiB of memory that programs can still have.
func available(text []byte, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), "MemAvailable:")
	var free int
	_, err = fmt.Sscan(rest, &free)
	return free, err
}
