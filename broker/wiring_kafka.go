package broker

import (
	"context"
	"fmt"
	"net"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/listener/kafka"
)

// KafkaAddr returns the address at which Kafka clients reach the broker, or "" if it has no Kafka listener.
func (b *Broker) KafkaAddr() string { return b.kafkaAddr }

// bindKafka binds the port that openKafka serves.
func (b *Broker) bindKafka(context.Context) (err error) {
	if b.cfg.Kafka.Listen == "" {
		return nil
	}
	if b.kafkaPort, err = b.listenTCP(b.cfg.Kafka.Listen); err != nil {
		return fmt.Errorf("kafka.listen: %w", err)
	}
	b.onClose("Kafka port", func() error { _ = b.kafkaPort.Close(); return nil }) // the server may have closed it
	if b.kafkaAddr = b.cfg.kafkaAdvertised(); portZero(b.kafkaAddr) {
		host, _, _ := net.SplitHostPort(b.kafkaAddr)
		b.kafkaAddr = hostPort(host, b.kafkaPort.Addr().(*net.TCPAddr).Port)
	}
	return nil
}

// openKafka starts the listener for Kafka clients. It keeps serving while the broker drains, because its refusals are
// what tells clients about the new leaders. It closes before the native listener, which waits for its clients.
func (b *Broker) openKafka(context.Context) error {
	if b.kafkaPort == nil {
		return nil
	}
	k, l := b.cfg.Kafka, b.cfg.Limits
	cfg := kafka.Config{
		API: b.backend.API(), ClusterName: b.cfg.Cluster, AutoCreateTopics: k.AutoCreateTopics,
		DefaultPartitions: k.DefaultPartitions, DataDir: b.cfg.DataDir, SegmentBytes: int64(b.cfg.Topics.SegmentBytes),
		Enabled:     func() error { return b.meta.Require(meta.LevelPolicies, "Kafka clients") },
		CheckClient: b.certs.CheckClient, OnBadCertificate: b.onBadCertificate,
		Slots: b.budgets.tcp, ConnectionRate: l.HandshakeRate,
		InFlightBytes: int(l.ConnInFlight), Log: b.log, Registerer: b.reg,
	}
	if k.TLS {
		cfg.TLS = b.certs.ForClients()
	}
	b.kafka = kafka.Start(b.kafkaPort, cfg)
	b.onClose("Kafka listener", func() error { b.kafka.Close(); return nil })
	b.log.Info("broker listens for Kafka clients", "listen", b.kafkaPort.Addr(), "advertise", b.kafkaAddr, "tls", k.TLS)
	return nil
}

func (b *Broker) storesKafkaSettings() error {
	if b.meta.Image().Level >= meta.LevelSafeguards { // every batch asks, and Require does more
		return nil
	}
	return b.meta.Require(meta.LevelSafeguards, "stored Kafka settings")
}
