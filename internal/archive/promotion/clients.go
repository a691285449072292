package promotion

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/xslices"
)

// Listener describes what the clients of one listener can rely on. Sites compare the texts, so changing one makes the
// brokers of two releases differ.
type Listener struct {
	// Name is the same for the listeners that serve the same clients, such as "kafka.listen with TLS".
	Name string `json:"name"`
	// Issuers are the CAs in the chain that it shows. Trusted adds the others that its clients presumably trust.
	Issuers []string `json:"issuers,omitempty"`
	Trusted []string `json:"trusted,omitempty"`
	// Accepts lists the clients and credentials that it accepts, such as "logins by password".
	Accepts []string `json:"accepts,omitempty"`
}

// lacks says what a broker does not offer to the clients of another's listener.
func (r Report) lacks(used Listener) (lacks []string) {
	i := slices.IndexFunc(r.Listeners, func(l Listener) bool { return l.Name == used.Name })
	if i < 0 {
		return []string{"has no listener " + used.Name}
	}
	own := r.Listeners[i]
	trusted := func(ca string) bool { return slices.Contains(used.Trusted, ca) }
	if len(used.Issuers) > 0 && !slices.ContainsFunc(own.Issuers, trusted) {
		lacks = append(lacks, fmt.Sprintf("has a certificate of the CA %s instead of %s on %s",
			strings.Join(own.Issuers, " and "), strings.Join(used.Issuers, " and "), used.Name))
	}
	for _, accepted := range used.Accepts {
		if !slices.Contains(own.Accepts, accepted) {
			lacks = append(lacks, fmt.Sprintf("does not accept %s on %s", accepted, used.Name))
		}
	}
	return lacks
}

// describing returns the reports that have listeners. Those of release 0.4 have none.
func (s Site) describing() []Report {
	return xslices.Filter(s.Reports, func(r Report) bool { return len(r.Listeners) > 0 })
}

// differences says why clients of the active site could not use this one. Every broker needs what all active brokers
// offer. What only some of them offer, one broker must have.
func (s Site) differences(active Site) (found []string) {
	serving, standbys := active.describing(), s.describing()
	for _, r := range serving {
		for _, used := range r.Listeners {
			offers := func(r Report) bool { return len(r.lacks(used)) == 0 }
			if xslices.Count(serving, offers) < len(serving) && slices.ContainsFunc(standbys, offers) {
				continue
			}
			if i := slices.IndexFunc(standbys, func(r Report) bool { return !offers(r) }); i >= 0 {
				for _, lack := range standbys[i].lacks(used) {
					found = append(found, fmt.Sprintf("broker %d %s", standbys[i].Broker, lack))
				}
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// CheckClients returns an error if clients of the active site could not use this one.
func (s Site) CheckClients(active Site) error {
	if found := s.differences(active); len(found) > 0 {
		return fmt.Errorf("clients of site %s could not use site %s: %s", active.Name, s.Name, strings.Join(found, "; "))
	}
	return nil
}
