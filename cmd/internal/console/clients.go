package console

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/cmd/internal/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// maxClients bounds the connections in an answer, and the names of producers: there may be 100 000.
const maxClients = 200

type clientList struct {
	Total          int           `json:"total"` // that match
	Clients        []clientRow   `json:"clients"`
	TotalProducers int           `json:"total_producers"`
	Producers      []producerRow `json:"producers"` // names that producers were opened with
	Errors         []string      `json:"errors"`    // of brokers that did not answer
}

type clientRow struct {
	Broker      protocol.BrokerID `json:"broker"`
	Name        string            `json:"name"`
	Identity    string            `json:"identity"`
	Credential  string            `json:"credential"`
	Address     string            `json:"address"`
	ConnectedMS int64             `json:"connected_ms"`
	Producing   int               `json:"producing"` // partitions
	Consuming   int               `json:"consuming"` // partitions or subscriptions
	MQTT        bool              `json:"mqtt"`
}

type producerRow struct {
	Name     string `json:"name"`
	OpenedMS int64  `json:"opened_ms"` // ago; 0: not known
}

func listClients(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	all, err := cached(ctx, &s.cache, "clients", s.clients)
	if err != nil {
		return nil, err
	}
	matches := searchMatcher(r)
	out := clientList{Clients: []clientRow{}, Producers: []producerRow{}, Errors: all.Errors}
	for _, c := range all.Clients {
		if matches(c.Name, c.Identity, c.Address) {
			if out.Total++; out.Total <= maxClients {
				out.Clients = append(out.Clients, c)
			}
		}
	}
	for _, p := range all.Producers {
		if matches(p.Name) {
			if out.TotalProducers++; out.TotalProducers <= maxClients {
				out.Producers = append(out.Producers, p)
			}
		}
	}
	return out, nil
}

// clients returns all there are, the connections of one client next to each other.
func (s *pooledClient) clients(ctx context.Context) (*clientList, error) {
	brokers, err := s.client.Admin().ConnectedClients(ctx)
	if err != nil {
		return nil, err
	}
	out := &clientList{Errors: []string{}}
	for _, b := range brokers {
		if b.Err != nil {
			out.Errors = append(out.Errors, "The clients of "+phrase.Brokers([]protocol.BrokerID{b.Broker})+" are not shown: it is not responding.")
		}
		for _, c := range b.Clients {
			out.Clients = append(out.Clients, clientRow{b.Broker, c.Name, c.Identity, c.Credential, c.Address, c.Connected.Milliseconds(), c.Producing, c.Consuming, c.MQTT})
		}
	}
	slices.SortStableFunc(out.Clients, func(a, b clientRow) int { return strings.Compare(a.Name, b.Name) })
	producers, err := s.client.Admin().Producers(ctx)
	if err != nil {
		out.Errors = append(out.Errors, phrase.Error(err))
	}
	for _, p := range producers {
		out.Producers = append(out.Producers, producerRow{p.Name, p.Opened.Milliseconds()})
	}
	return out, nil
}
