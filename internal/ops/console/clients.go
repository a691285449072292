package console

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// maxClients bounds the connections in an answer, and the names of producers: there may be 100 000.
const maxClients = 200

// maxClientConsumers bounds the consumers that are named for one connection.
const maxClientConsumers = 4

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
	Number      uint64            `json:"number"`
	Transport   string            `json:"transport"`
	Protocol    string            `json:"protocol"`
	Published   uint64            `json:"published_bytes"`
	Delivered   uint64            `json:"delivered_bytes"`
	Consumers   []consumerRow     `json:"consumers"` // the first few, or those that match the search
}

type consumerRow struct {
	Topic        string `json:"topic"` // empty for a member of a Kafka group
	Subscription string `json:"subscription"`
	Name         string `json:"name"`
}

type producerRow struct {
	Name     string `json:"name"`
	OpenedMS int64  `json:"opened_ms"` // ago; 0: not known
}

func listClients(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	topic, subscription := r.FormValue("topic"), r.FormValue("subscription")
	all, err := cached(ctx, &s.cache, fmt.Sprintf("clients %q %q", topic, subscription), func(ctx context.Context) (*clientList, error) {
		return s.clients(ctx, topic, subscription)
	})
	if err != nil {
		return nil, err
	}
	belongs, err := s.accountMatcher(ctx, r.FormValue("identity"))
	if err != nil {
		return nil, err
	}
	matches := searchMatcher(r)
	out := clientList{Clients: []clientRow{}, Producers: []producerRow{}, Errors: all.Errors}
	for _, c := range all.Clients {
		if !belongs(c.Identity) {
			continue
		}
		own := matches(c.Name, c.Identity, c.Address)
		if !own {
			c.Consumers = xslices.Filter(c.Consumers, func(c consumerRow) bool { return matches(c.Name, c.Subscription, c.Topic) })
		}
		if c.Consumers = c.Consumers[:min(len(c.Consumers), maxClientConsumers)]; len(c.Consumers) > 0 || own && subscription == "" {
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

// accountMatcher returns a function that reports whether a client has an identity, or one that shares its quota. The
// empty name matches all clients.
func (s *pooledClient) accountMatcher(ctx context.Context, name string) (func(identities string) bool, error) {
	if name == "" {
		return func(string) bool { return true }, nil
	}
	access, err := cached(ctx, &s.cache, "access", s.client.Admin().Access)
	members := map[string]bool{name: true}
	for _, id := range orZero(access).Identities {
		if id.Owner == name {
			members[id.Name] = true
		}
	}
	return func(identities string) bool {
		return slices.ContainsFunc(strings.Split(identities, ","), func(identity string) bool {
			identity, _, _ = strings.Cut(identity, ":") // a member of a fleet
			return members[identity]
		})
	}, err
}

// clients returns all connections, or those of one subscription. The connections of one client are adjacent.
func (s *pooledClient) clients(ctx context.Context, topic, subscription string) (*clientList, error) {
	brokers, err := s.client.Admin().SubscriptionClients(ctx, topic, subscription)
	if err != nil {
		return nil, err
	}
	out := &clientList{Errors: []string{}}
	for _, b := range brokers {
		if b.Err != nil {
			out.Errors = append(out.Errors, "The clients of "+phrase.Brokers([]protocol.BrokerID{b.Broker})+" are not shown: it is not responding.")
		}
		consumers := map[uint64][]consumerRow{}
		for _, c := range b.Consumers {
			consumers[c.Connection] = append(consumers[c.Connection], consumerRow{c.Topic, c.Subscription, c.Name})
		}
		for _, c := range b.Clients {
			out.Clients = append(out.Clients, clientRow{
				b.Broker, c.Name, c.Identity, c.Credential, c.Address, c.Connected.Milliseconds(), c.Producing, c.Consuming, c.MQTT,
				c.Number, c.Transport, c.Protocol, c.PublishedBytes, c.DeliveredBytes, append([]consumerRow{}, consumers[c.Number]...),
			})
		}
	}
	slices.SortStableFunc(out.Clients, func(a, b clientRow) int { return strings.Compare(a.Name, b.Name) })
	if subscription != "" {
		return out, nil
	}
	producers, err := s.client.Admin().Producers(ctx)
	if err != nil {
		out.Errors = append(out.Errors, phrase.Error(err))
	}
	for _, p := range producers {
		out.Producers = append(out.Producers, producerRow{p.Name, p.Opened.Milliseconds()})
	}
	return out, nil
}

// connectionForm identifies a connection of the list.
type connectionForm struct {
	Broker  protocol.BrokerID `json:"broker"`
	Number  uint64            `json:"number"`
	Address string            `json:"address"`
}

func closeConnection(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var f connectionForm
	if err := decodeBody(r, &f); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(s.client.Brokers(), func(b client.Broker) bool { return b.ID == f.Broker }) {
		return nil, protocol.Errorf(protocol.CodeNotFound, "there is no broker %d", f.Broker)
	}
	return struct{}{}, s.client.Admin().CloseConnection(ctx, f.Broker, client.ConnectedClient{Number: f.Number, Address: f.Address})
}
