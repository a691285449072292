package broker

import (
	"errors"
	"math"
	"net"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/protocol"
)

// KafkaConfig configures the listener for Kafka clients, which is off unless Listen is set.
type KafkaConfig struct {
	Listen            string `yaml:"listen" doc:"TCP address to bind for Kafka clients; empty: the Kafka listener is off"`
	Advertise         string `yaml:"advertise" doc:"host:port at which Kafka clients reach this broker; default: kafka.listen, with this member's host if it binds all interfaces"`
	TLS               bool   `yaml:"tls" doc:"serve Kafka clients over TLS, with this broker's certificate"`
	AllowPlaintext    bool   `yaml:"allow_plaintext" doc:"confirm that Kafka clients on other machines may send tokens and records without TLS"`
	AutoCreateTopics  bool   `yaml:"auto_create_topics" doc:"create a missing topic when a Kafka client asks for it and may manage it"`
	DefaultPartitions int    `yaml:"default_partitions" doc:"partitions of a topic that a Kafka client creates without naming a number"`
}

func (c *Config) validateKafka() error {
	k := c.Kafka
	if k.Listen == "" {
		if k.Advertise != "" {
			return keyErrorf("kafka.advertise", "requires kafka.listen, which turns the Kafka listener on")
		}
		return nil
	}
	if err := raftnet.CheckAddress(k.Listen); err != nil {
		return keyErrorf("kafka.listen", "%v", err)
	}
	var errs []error
	if k.DefaultPartitions < 1 || k.DefaultPartitions > protocol.MaxPartitions {
		errs = append(errs, keyErrorf("kafka.default_partitions", "must be from 1 to %d", protocol.MaxPartitions))
	}
	if k.Advertise != "" && raftnet.CheckAdvertised(k.Advertise, false) != nil {
		errs = append(errs, keyErrorf("kafka.advertise", "%q is not a host and port that clients can dial", k.Advertise))
	}
	if c.Broker > math.MaxInt32 {
		errs = append(errs, keyErrorf("kafka.listen", "Kafka's protocol cannot name broker %d: its IDs end at %d", c.Broker, math.MaxInt32))
	}
	switch {
	case k.TLS:
	case c.TLS.ClientCA != "":
		errs = append(errs, keyErrorf("kafka.tls", "must be true, because tls.client_ca requires a certificate of every client"))
	case c.kafkaExposed() && !k.AllowPlaintext && !c.Auth.Anonymous:
		errs = append(errs, keyErrorf("kafka.tls", "clients would send tokens and records to %s in plain text. Set kafka.tls: true, or "+
			"kafka.allow_plaintext: true if the network is trusted", k.Listen))
	}
	return errors.Join(errs...)
}

// kafkaExposed reports whether other machines can reach the Kafka listener.
func (c *Config) kafkaExposed() bool { return c.Kafka.Listen != "" && !loopback(c.Kafka.Listen) }

// kafkaAdvertised returns the address to give to Kafka clients. Its port is 0 if the system chooses it.
func (c *Config) kafkaAdvertised() string {
	if c.Kafka.Listen == "" || c.Kafka.Advertise != "" {
		return c.Kafka.Advertise
	}
	host, port, _ := net.SplitHostPort(c.Kafka.Listen) // Validate checked the addresses
	if host == "" || net.ParseIP(host).IsUnspecified() {
		self, _ := c.Self()
		host, _, _ = net.SplitHostPort(self.Listen)
	}
	return net.JoinHostPort(host, port)
}
