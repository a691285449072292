package bufpool

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBuffersFitTheirSizeClosely(t *testing.T) {
	for base := 1; base <= 2<<maxBits; base *= 2 {
		for _, n := range []int{base - 1, base, base + 1, base + base/8, base + base/8 + 1} {
			Put(make([]byte, max(n-1, 0)))
			b := Get(n)
			require.Equal(t, n, len(b))
			require.LessOrEqual(t, cap(b), n+n/8)
			Put(b)
		}
	}
}
