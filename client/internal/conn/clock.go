package conn

import "time"

// maxDrift is the reciprocal of the rate at which two clocks may diverge: 500 ppm, the most that NTP corrects.
const maxDrift = 2000

// Clock translates local times to a broker's clock. It uses the local monotonic clock, so the local time of day does not matter.
type Clock struct {
	local        time.Time // not later than the moment at which the broker read its clock
	brokerMillis int64
}

// Known reports whether the broker told its time. Older brokers do not.
func (c Clock) Known() bool { return c.brokerMillis != 0 }

// At estimates the broker's clock at a local time. The Clock must be Known.
func (c Clock) At(local time.Time) time.Time {
	return time.UnixMilli(c.brokerMillis).Add(local.Sub(c.local))
}

// Latest returns the latest time that the broker's clock may show at a local time. The Clock must be Known.
func (c Clock) Latest(local time.Time) time.Time {
	elapsed := local.Sub(c.local)
	return time.UnixMilli(c.brokerMillis + 2).Add(elapsed).Add(elapsed / maxDrift) // the hello and the header each drop up to 1 ms
}
