package kafkasettings

import (
	"cmp"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/policydefaults"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The keys of a share group that can be changed.
const (
	ShareOffsetReset   = "share.auto.offset.reset"
	ShareLockDuration  = "share.record.lock.duration.ms"
	ShareDeliveryLimit = "share.delivery.count.limit"
	ShareDeadLetters   = "errors.deadletterqueue.topic.name"
)

// The times of a share group's members, which are Kafka's defaults.
const (
	ShareHeartbeatInterval = 5 * time.Second
	ShareSessionTimeout    = 45 * time.Second
)

// ShareDefaults has all keys of a share group. Those without a constant accept no other value.
var ShareDefaults = map[string]string{
	ShareOffsetReset:   "latest",
	ShareLockDuration:  "30000",
	ShareDeliveryLimit: "5",
	ShareDeadLetters:   "",

	"share.heartbeat.interval.ms":               strconv.FormatInt(ShareHeartbeatInterval.Milliseconds(), 10),
	"share.session.timeout.ms":                  strconv.FormatInt(ShareSessionTimeout.Milliseconds(), 10),
	"share.isolation.level":                     "read_committed",
	"share.renew.acknowledge.enable":            "true",
	"errors.deadletterqueue.copy.record.enable": "true",
}

// CheckShare refuses a key or a value that a share group cannot have.
func CheckShare(key, value string) error {
	allowed, known := ShareDefaults[key]
	if !known {
		return protocol.Errorf(protocol.CodeInvalidConfig, "the group configuration %.100q is not supported", key)
	}
	valid := value == allowed
	n, err := strconv.ParseUint(value, 10, 32)
	switch key {
	case ShareOffsetReset:
		_, valid = ShareStart(value, time.Time{})
		allowed = "earliest, latest, or a duration such as by_duration:PT1H"
	case ShareLockDuration:
		valid, allowed = err == nil && n >= 1000 && n <= 3_600_000, "from 1000 to 3600000"
	case ShareDeliveryLimit:
		valid, allowed = err == nil && n <= math.MaxInt16, "from 1 to 32767, or 0 for no limit"
	case ShareDeadLetters:
		valid, allowed = valid || value == protocol.DropDeadLetters || protocol.ValidName(value), "the name of a topic, or "+protocol.DropDeadLetters
	}
	if !valid || len(value) > 64 && key != ShareDeadLetters {
		return protocol.Errorf(protocol.CodeInvalidConfig, "%s must be %s, not %.100q", key, allowed, value)
	}
	return nil
}

// byDuration matches the ISO 8601 durations that Java parses, except for negative ones.
var byDuration = regexp.MustCompile(`^by_duration:(?i)P(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d*)?)S)?)?$`)

// ShareStart returns the position that a value of [ShareOffsetReset] denotes.
func ShareStart(value string, now time.Time) (_ wire.From, valid bool) {
	switch value {
	case "earliest":
		return wire.From{Kind: wire.FromEarliest}, true
	case "latest":
		return wire.From{Kind: wire.FromLatest}, true
	}
	parts := byDuration.FindStringSubmatch(value)
	if parts == nil || strings.ContainsAny(value[len(value)-1:], "PTpt") {
		return wire.From{}, false
	}
	millis := float64(now.UnixMilli())
	for i, seconds := range []float64{86400, 3600, 60, 1} {
		n, _ := strconv.ParseFloat(parts[i+1], 64) // a missing part is 0
		millis -= n * seconds * 1000
	}
	return wire.From{Kind: wire.FromTime, Value: uint64(max(millis, 1))}, true
}

// ApplyShare changes the field of a policy that a key stands for, if there is one. The value has passed [CheckShare].
func ApplyShare(p *wire.Policy, key, value string) {
	n, _ := strconv.ParseUint(value, 10, 32)
	switch key {
	case ShareLockDuration:
		p.LeaseMillis = uint32(n)
	case ShareDeliveryLimit:
		p.MaxAttempts = uint32(n)
	case ShareDeadLetters:
		p.DeadLetterTo = value
	}
}

// OfPolicy reverses [ApplyShare].
func OfPolicy(p wire.Policy) map[string]string {
	return map[string]string{
		ShareLockDuration:  strconv.FormatInt(cmp.Or(int64(p.LeaseMillis), policydefaults.Lease.Milliseconds()), 10),
		ShareDeliveryLimit: strconv.FormatInt(int64(p.MaxAttempts), 10),
		ShareDeadLetters:   p.DeadLetterTo,
	}
}
