package bytesize

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "7": 7, "7B": 7, " 2 kB ": 2000, "2KiB": 2048, "64MiB": 64 << 20, "3TB": 3e12, "1TiB": 1 << 40,
		"64Mi": 64 << 20, "1.5GiB": 3 << 29, "500M": 5e8, "2KB": 2000, "0.1Ki": 102, "010": 10, "6.7108864e+07": 64 << 20,
		"4611686018427387903": 1<<62 - 1,
	} {
		got, err := Parse(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "big", "-1", "1.5", "1,5MiB", "0.0001kB", "64m", "100Mb", "1e99", "MiB", "9999999TiB", "5 apples"} {
		_, err := Parse(text)
		require.ErrorContains(t, err, "is not a size", text)
	}
}
