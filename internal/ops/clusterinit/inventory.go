package clusterinit

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// inventory is the content of cluster.json.
type inventory struct {
	Cluster string   `json:"cluster"`
	Brokers []Broker `json:"brokers"`
	// LastID never decreases, because the certificate of a removed host remains valid for its ID.
	LastID       uint64   `json:"last_id"`
	Kafka        bool     `json:"kafka"`
	MQTT         bool     `json:"mqtt"`
	AltNames     []string `json:"alt_names,omitempty"`
	ValidSeconds int64    `json:"valid_seconds"`
}

// Broker is a machine of the cluster.
type Broker struct {
	ID   uint64 `json:"id"`
	Host string `json:"host"`
	Zone string `json:"zone,omitempty"`
}

func (b Broker) file(name string) string { return filepath.Join(b.Host, name) }

var hostName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,62}(\.[a-z0-9][a-z0-9_-]{0,62})*$`)

// normalise returns the names in lower case and without a final dot. It accepts only names that are safe in paths and scripts.
func normalise(hosts []string) ([]string, error) {
	hosts = slices.Clone(hosts)
	for i, given := range hosts {
		host := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(given)), ".")
		if ip := net.ParseIP(host); ip.IsUnspecified() || ip == nil && !hostName.MatchString(host) {
			return nil, fmt.Errorf("%q is not a host name or IP address: write one such as b1.example, without a user or port", given)
		}
		if slices.Contains(hosts[:i], host) {
			return nil, fmt.Errorf("%s is listed twice", host)
		}
		hosts[i] = host
	}
	return hosts, nil
}

func (r *run) updateInventory() (err error) {
	for _, hosts := range []*[]string{&r.Hosts, &r.Remove, &r.AltNames} {
		if *hosts, err = normalise(*hosts); err != nil {
			return err
		}
	}
	inv := &r.inventory
	if text := r.read(inventoryFile); text != nil {
		if err := json.Unmarshal(text, inv); err != nil {
			return fmt.Errorf("%s: %w", r.path(inventoryFile), err)
		}
	} else if r.read(ContextFile) != nil {
		return fmt.Errorf("%s has a %s but no %s: restore that file, or choose another directory", r.Dir, ContextFile, inventoryFile)
	}
	if r.Adopt != "" {
		if err := r.adopt(); err != nil {
			return fmt.Errorf("--adopt %s: %w", r.Adopt, err)
		}
	}
	dir, err := filepath.Abs(r.Dir)
	if err != nil {
		return err
	}
	switch inv.Cluster = cmp.Or(inv.Cluster, r.Cluster, filepath.Base(dir)); {
	case r.Cluster != "" && r.Cluster != inv.Cluster:
		return fmt.Errorf("--cluster: the cluster is called %q, and cannot be renamed", inv.Cluster)
	case !protocol.ValidName(inv.Cluster):
		return fmt.Errorf("--cluster: %q is not a valid name (use letters, digits, '.', '_' and '-')", inv.Cluster)
	case r.ValidFor != 0 && r.ValidFor < time.Hour:
		return errors.New("--valid-for must be at least 1h")
	}
	inv.Kafka, inv.MQTT = *cmp.Or(r.Kafka, &inv.Kafka), *cmp.Or(r.MQTT, &inv.MQTT)
	inv.ValidSeconds = cmp.Or(int64(r.ValidFor/time.Second), inv.ValidSeconds, int64(year/time.Second))
	if r.AltNames != nil {
		inv.AltNames = r.AltNames
	}
	return cmp.Or(r.removeHosts(), r.addHosts(), inv.check())
}

func (inv *inventory) find(host string) int {
	return slices.IndexFunc(inv.Brokers, func(b Broker) bool { return b.Host == host })
}

func (r *run) removeHosts() error {
	inv := &r.inventory
	for _, host := range r.Remove {
		switch i := inv.find(host); {
		case slices.Contains(r.Hosts, host):
			return fmt.Errorf("%s cannot be both added and removed", host)
		case i < 0:
			r.notes = append(r.notes, host+" is not among the hosts, so it was not removed.")
		case len(inv.Brokers) == 1: // seeds that are all new would found a second cluster
			return errors.New("--remove: at least one of the present hosts must remain")
		default:
			r.notes = append(r.notes, fmt.Sprintf("If broker %d is still in the cluster, run `trunkline broker decommission %[1]d`. Then delete %s.",
				inv.Brokers[i].ID, r.path(host)))
			inv.Brokers = slices.Delete(inv.Brokers, i, i+1)
		}
	}
	return nil
}

func (r *run) addHosts() error {
	inv := &r.inventory
	if len(r.Zones) > 0 && len(r.Zones) != len(r.Hosts) {
		return fmt.Errorf("--zones needs one zone for each host in the command, but has %d for %d", len(r.Zones), len(r.Hosts))
	}
	for i, host := range r.Hosts {
		if inv.find(host) < 0 {
			inv.LastID++
			inv.Brokers = append(inv.Brokers, Broker{ID: inv.LastID, Host: host})
		}
		if len(r.Zones) > 0 {
			inv.Brokers[inv.find(host)].Zone = strings.TrimSpace(r.Zones[i])
		}
	}
	return nil
}

func (inv *inventory) check() error {
	if len(inv.Brokers) == 0 {
		return errors.New("the directory has no cluster yet: name its hosts, as in `trunkline cluster init b1.example b2.example b3.example --out prod`")
	}
	zoned := slices.ContainsFunc(inv.Brokers, func(b Broker) bool { return b.Zone != "" })
	var hosts []string
	for _, b := range inv.Brokers {
		if zoned && b.Zone == "" {
			return fmt.Errorf("%s has no zone, but other hosts have one: name it in the command, and its zone in --zones", b.Host)
		}
		if len(inv.Brokers) > 1 && (b.Host == "localhost" || net.ParseIP(b.Host).IsLoopback()) {
			return fmt.Errorf("other machines cannot reach %s: for several brokers on one machine, use `trunkline local up`", b.Host)
		}
		hosts = append(hosts, b.Host)
	}
	_, err := normalise(hosts) // the file may have been edited
	return err
}
