package kafkaaccess

import (
	"errors"
	"fmt"
	"math"

	"github.com/trunkline/trunkline/protocol/wire"
)

// The entity type and the keys of the quotas that brokers enforce.
const (
	UserEntity       = "user"
	ProducerByteRate = "producer_byte_rate"
	ConsumerByteRate = "consumer_byte_rate"
)

// Entity is one component of what a quota applies to.
type Entity struct {
	Type string
	Name *string // nil means the default of the type
}

// QuotaIdentity returns the identity that holds the quotas of an entity.
func QuotaIdentity(entity []Entity) (string, error) {
	switch {
	case len(entity) != 1 || entity[0].Type != UserEntity:
		return "", errors.New("a quota must apply to one user: quotas for client IDs and IP addresses are not supported")
	case entity[0].Name == nil:
		return "", errors.New("default quotas are not supported: set the quota of each user")
	}
	return Identity(*entity[0].Name)
}

// SetQuota adds one of Kafka's quotas to a change, which stays as it was if there is an error.
func SetQuota(c *wire.QuotaChange, key string, value float64) error {
	field := quotaField(c, key)
	if field == nil {
		return fmt.Errorf("the quota %.64q cannot be enforced: only %s and %s are supported", key, ProducerByteRate, ConsumerByteRate)
	}
	if value < 1 || value > math.MaxInt64 || value != math.Trunc(value) {
		return fmt.Errorf("%s must be a positive whole number, not %v", key, value)
	}
	*field = new(uint64(value))
	return nil
}

// RemoveQuota adds the removal of one of Kafka's quotas to a change. Like Kafka, it ignores an unknown key.
func RemoveQuota(c *wire.QuotaChange, key string) {
	if field := quotaField(c, key); field != nil {
		*field = new(uint64(0))
	}
}

func quotaField(c *wire.QuotaChange, key string) **uint64 {
	return map[string]**uint64{ProducerByteRate: &c.PublishBytesPerSecond, ConsumerByteRate: &c.ConsumeBytesPerSecond}[key]
}
