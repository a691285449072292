package timetext

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParseDuration(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "500ms": time.Second / 2, "168h0m0s": 7 * day, "7d": 7 * day, " 7 d ": 7 * day, "1.5d": 36 * time.Hour,
		"2w1d12h": 15*day + 12*time.Hour, "1h 30m": 90 * time.Minute, "-1d1h": -25 * time.Hour, "1d5ms": day + 5*time.Millisecond,
	} {
		got, err := ParseDuration(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for want, texts := range map[error][]string{
		errNotDuration: {"", "-", "7", "d", "1d7", "1,5d", "1M", "1month", "1y"},
		errTooLong:     {"106752d", "15000w15000w", "99999999999999999999d"},
	} {
		for _, text := range texts {
			_, err := ParseDuration(text)
			require.ErrorIs(t, err, want, text)
		}
	}
}

func TestParseTime(t *testing.T) {
	want := time.Date(2027, 3, 1, 8, 0, 0, 0, time.UTC)
	for _, text := range []string{
		"2027-03-01T08:00:00Z", "2027-03-01 08:00:00Z", "2027-03-01T08:00:00+0000", "2027-03-01 09:00:00+01", "2027-03-01t08:00z",
		"2027-03-01 02:30 -05:30", "2027-03-01 08:00:00,000 UTC", "2027-03-01 09:00:00 +0100 CET", "2027-03-01 08:00:00 +0000 UTC",
		"2027/3/1 8:00 am GMT", "20270301T080000Z", "2027-03-01T09:00+01:00[Europe/Paris]", "Mon, 01 Mar 2027 08:00:00 GMT",
		"Mon Mar  1 08:00:00 UTC 2027", "Mon Mar 01 2027 09:00:00 GMT+0100 (Central European Standard Time)", "1803888000000",
	} {
		got, err := ParseTime(text, nil)
		require.NoError(t, err, text)
		require.Equal(t, want, got.UTC(), text)
	}
	for _, text := range []string{"2027-03-01", "2027-03-01T00:00", "2027-03-01 00:00:00", "1 Mar 2027"} {
		got, err := ParseTime(text, time.FixedZone("", -8*3600))
		require.NoError(t, err, text)
		require.Equal(t, want, got.UTC(), text)
		_, err = ParseTime(text, nil)
		require.ErrorIs(t, err, errNoZone, text)
	}
	for text, want := range map[string]error{
		"": errNotTime, "2027-02-30": errNotTime, "1803888000": errNotTime, "2027-03-01-08:00": errNotTime,
		"01/03/2027 08:00": errYearLast, "1.3.27": errYearLast, "2027-03-01 08:00 CST": errAbbreviation,
	} {
		_, err := ParseTime(text, time.UTC)
		require.ErrorIs(t, err, want, text)
	}
}
