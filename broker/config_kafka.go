package broker

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// KafkaConfig configures the listener for Kafka clients, which is off unless Listen is set.
type KafkaConfig struct {
	Listen            string `yaml:"listen" doc:"TCP address to bind for Kafka clients; empty: the Kafka listener is off"`
	Advertise         string `yaml:"advertise" doc:"host:port at which Kafka clients reach this broker; default: kafka.listen, with this member's host if it binds all interfaces"`
	TLS               bool   `yaml:"tls" doc:"serve Kafka clients over TLS, with this broker's certificate"`
	AllowPlaintext    bool   `yaml:"allow_plaintext" doc:"confirm that Kafka clients on other machines may send tokens and records without TLS"`
	AutoCreateTopics  bool   `yaml:"auto_create_topics" doc:"create a missing topic when a Kafka client asks for it and may manage it"`
	DefaultPartitions int    `yaml:"default_partitions" doc:"partitions of a topic that a Kafka client creates without naming a number"`

	MaxTransactionTimeout time.Duration `yaml:"max_transaction_timeout" doc:"longest transaction.timeout.ms that a Kafka producer may ask for; Kafka's transaction.max.timeout.ms"`
	OffsetRetention       time.Duration `yaml:"offset_retention" doc:"how long a consumer group keeps an offset that it does not use; Kafka's offsets.retention.minutes"`
	MinSessionTimeout     time.Duration `yaml:"min_session_timeout" doc:"shortest session.timeout.ms that a member of a group may ask for; Kafka's group.min.session.timeout.ms"`
	MaxSessionTimeout     time.Duration `yaml:"max_session_timeout" doc:"longest session.timeout.ms that a member of a group may ask for; Kafka's group.max.session.timeout.ms"`
	InitialRebalanceDelay time.Duration `yaml:"initial_rebalance_delay" doc:"how long the first rebalance of a group waits for further members; Kafka's group.initial.rebalance.delay.ms"`

	ConsumerSessionTimeout time.Duration `yaml:"consumer_session_timeout" doc:"session timeout of the members of a group that use group.protocol=consumer; Kafka's group.consumer.session.timeout.ms"`
}

func (k *KafkaConfig) setNumbers() {
	groups := kafkagroup.DefaultTimeouts()
	k.DefaultPartitions = cmp.Or(k.DefaultPartitions, 1)
	k.MaxTransactionTimeout = cmp.Or(k.MaxTransactionTimeout, transaction.DefaultMaxTimeout)
	k.OffsetRetention = cmp.Or(k.OffsetRetention, groups.Retention)
	k.MinSessionTimeout = cmp.Or(k.MinSessionTimeout, groups.MinSession)
	k.MaxSessionTimeout = cmp.Or(k.MaxSessionTimeout, groups.MaxSession)
	k.InitialRebalanceDelay = cmp.Or(k.InitialRebalanceDelay, groups.InitialDelay)
	k.ConsumerSessionTimeout = cmp.Or(k.ConsumerSessionTimeout, groups.ConsumerSession)
}

func (k *KafkaConfig) groupTimeouts() kafkagroup.Timeouts {
	return kafkagroup.Timeouts{
		MinSession: k.MinSessionTimeout, MaxSession: k.MaxSessionTimeout, ConsumerSession: k.ConsumerSessionTimeout,
		InitialDelay: k.InitialRebalanceDelay, Retention: k.OffsetRetention,
	}
}

// validateTimeouts applies without a listener too, because such a broker may still coordinate groups.
func (k *KafkaConfig) validateTimeouts() error {
	const longest = 24 * 24 * time.Hour // Kafka's protocol has milliseconds in 31 bits
	var errs []error
	within := func(key string, d, least, most time.Duration) {
		if d < least || d > most {
			errs = append(errs, keyErrorf(key, "must be from %v to %v", least, most))
		}
	}
	within("kafka.max_transaction_timeout", k.MaxTransactionTimeout, time.Second, longest)
	within("kafka.offset_retention", k.OffsetRetention, time.Minute, 100*365*24*time.Hour)
	within("kafka.min_session_timeout", k.MinSessionTimeout, time.Millisecond, longest)
	within("kafka.max_session_timeout", k.MaxSessionTimeout, k.MinSessionTimeout, longest)
	within("kafka.consumer_session_timeout", k.ConsumerSessionTimeout, time.Second, longest)
	within("kafka.initial_rebalance_delay", k.InitialRebalanceDelay, time.Millisecond, time.Hour)
	return errors.Join(errs...)
}

func (c *Config) validateKafka() error {
	k := c.Kafka
	if c.serves(wire.ListenerKafka) && (k.DefaultPartitions < 1 || k.DefaultPartitions > protocol.MaxPartitions) {
		return keyErrorf("kafka.default_partitions", "must be from 1 to %d", protocol.MaxPartitions)
	}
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
	if k.Advertise != "" && raftnet.CheckAdvertised(k.Advertise, false) != nil {
		errs = append(errs, keyErrorf("kafka.advertise", "%q is not a host and port that clients can dial", k.Advertise))
	}
	if c.Broker > math.MaxInt32 {
		errs = append(errs, keyErrorf("kafka.listen", "Kafka's protocol cannot name broker %d: its IDs end at %d", c.Broker, math.MaxInt32))
	}
	return errors.Join(errs...)
}
