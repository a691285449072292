package kafka

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/internal/xslices"
)

// The names of profiles that others refer to.
const (
	asShipped = "default"
	flushEach = "flush-every-message"
)

// profile is one way to run Kafka.
type profile struct {
	name, doc string
	flush     bool // fsync before the acknowledgement
	tls       bool // on all connections, of clients and between brokers
	lz4       bool // producers compress
}

// profiles begin with how Kafka is run nearly everywhere. The last two do what Trunkline's two do.
var profiles = []profile{
	{name: asShipped, doc: "acks=all, nothing is fsynced: an ack means in the page cache of every in-sync replica"},
	{name: flushEach, doc: "acks=all, flush.messages=1: an ack means fsynced by every in-sync replica", flush: true},
	{name: "tls", doc: "as default, with TLS for clients and between brokers", tls: true},
	{name: "tls-flush", doc: "as flush-every-message, with TLS: the equal of trunkline:default", flush: true, tls: true},
	{name: "tls-flush-lz4", doc: "the same with compression: the equal of trunkline:default", flush: true, tls: true, lz4: true},
}

// Profiles returns the ways to run Kafka, the usual one first.
func (Driver) Profiles() []driver.Profile {
	return xslices.Map(profiles, func(p profile) driver.Profile { return driver.Profile{Name: p.name, Doc: p.doc} })
}

func findProfile(name string) (profile, error) {
	var names []string
	for _, p := range profiles {
		if p.name == cmp.Or(name, asShipped) {
			return p, nil
		}
		names = append(names, p.name)
	}
	return profile{}, fmt.Errorf("kafka has no profile %q: there are %s", name, strings.Join(names, ", "))
}
