package trunkline

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/kafka"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
)

// kafkaProfiles maps each profile that uses the Kafka listener to the profile of the Kafka driver whose clients it runs.
var kafkaProfiles = map[string]string{viaKafka: "tls-flush", viaKafkaLZ4: "tls-flush-lz4"}

// kafkaSystem is a cluster whose topics and clients are those of the Kafka driver.
type kafkaSystem struct {
	*system
	clients driver.System
}

// awaitKafkaAddresses returns the Kafka addresses of all brokers. In a new cluster, they reach the client's metadata
// shortly after the brokers are ready.
func (s *system) awaitKafkaAddresses(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		addrs := xslices.Map(s.admin.Brokers(), func(b client.Broker) string { return b.Kafka })
		if !slices.Contains(addrs, "") {
			return addrs, nil
		}
		if !wait.For(ctx, 10*time.Millisecond) {
			return nil, errors.New("not every broker has a Kafka listener")
		}
	}
}

// throughKafka connects the Kafka driver to the cluster's Kafka listeners. It closes s if that fails.
func (s *system) throughKafka(ctx context.Context) (driver.System, error) {
	roots, err := s.roots()
	var addrs []string
	if err == nil {
		addrs, err = s.awaitKafkaAddresses(ctx)
	}
	var clients driver.System
	if err == nil {
		clients, err = kafka.Connect(ctx, addrs, kafkaProfiles[s.profile], roots)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("trunkline: %w", err), s.Close(ctx))
	}
	return &kafkaSystem{s, clients}, nil
}

// roots returns the CA of the cluster's context file, or nil for those of this machine.
func (s *system) roots() (*x509.CertPool, error) {
	if s.ca == "" {
		return nil, nil
	}
	pem, err := os.ReadFile(s.ca)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s holds no certificate", s.ca)
	}
	return roots, nil
}

// About describes Trunkline's brokers and the Kafka driver's clients.
func (s *kafkaSystem) About() driver.About {
	a, clients := s.system.About(), s.clients.About()
	a.Client, a.Compressed, a.Config = clients.Client, clients.Compressed, append(clients.Config, s.brokerSettings()...)
	return a
}

// CreateTopic creates a topic through Kafka's protocol.
func (s *kafkaSystem) CreateTopic(ctx context.Context, t driver.Topic) error {
	return s.clients.CreateTopic(ctx, t)
}

// DeleteTopic deletes a topic and its consumer groups.
func (s *kafkaSystem) DeleteTopic(ctx context.Context, name string) error {
	return s.clients.DeleteTopic(ctx, name)
}

// Producer opens a Kafka producer.
func (s *kafkaSystem) Producer(ctx context.Context, opts driver.ProducerOptions) (driver.Producer, error) {
	return s.clients.Producer(ctx, opts)
}

// Consumer joins a consumer group.
func (s *kafkaSystem) Consumer(ctx context.Context, opts driver.ConsumerOptions) (driver.Consumer, error) {
	return s.clients.Consumer(ctx, opts)
}

// Close ends the Kafka driver's client and then the cluster.
func (s *kafkaSystem) Close(ctx context.Context) error {
	return errors.Join(s.clients.Close(ctx), s.system.Close(ctx))
}
