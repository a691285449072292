package attr

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestKeyOptionsReplaceEarlierOnes(t *testing.T) {
	all := KeyOptions{Conditional: true, IfRevision: math.MaxUint64, TTLMillis: MaxTTLMillis, Lease: 1, ReleaseLease: 2, OwnsPrefix: []byte("p")}
	earlier := all.Set([]batch.HeaderField{{Key: "x", Value: []byte("1")}})
	for _, c := range []struct {
		o          KeyOptions
		rejectable bool
	}{{all, true}, {KeyOptions{}, false}, {KeyOptions{Conditional: true}, true}, {KeyOptions{TTLMillis: 1}, false}, {KeyOptions{ReleaseLease: 3}, true}} {
		headers := c.o.Set(earlier)
		got, err := ParseKeyOptions(headers)
		require.NoError(t, err)
		require.Equal(t, c.o, got)
		require.Equal(t, c.rejectable, got.MayBeRejected())
		require.Equal(t, "x", headers[0].Key)
	}
	got, err := ParseKeyOptions(append(earlier, batch.HeaderField{Key: Lease, Value: []byte("9")}))
	require.NoError(t, err)
	all.Lease = 9
	require.Equal(t, all, got, "Set leaves its argument alone, and the last header wins")
}

func TestMalformedKeyOptionsAreRefused(t *testing.T) {
	for key, values := range map[string][]string{
		IfRevision:   {"", "-1", "+1", "1.0", " 1", "18446744073709551616"},
		TTL:          {"0", "1s", strconv.FormatInt(MaxTTLMillis+1, 10)},
		Lease:        {"0"},
		ReleaseLease: {"0"},
		OwnsPrefix:   {"", strings.Repeat("p", protocol.MaxKeyBytes+1)},
	} {
		for _, value := range values {
			_, err := ParseKeyOptions([]batch.HeaderField{{Key: key, Value: []byte(value)}, {Key: key, Value: []byte("1")}})
			require.ErrorContains(t, err, key, "%q", value)
		}
	}
}
