package native

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestSpecifiedWaitingTimes compares the defaults with what authors of clients are told.
func TestSpecifiedWaitingTimes(t *testing.T) {
	text, err := os.ReadFile("../../../../protocol/SPEC.md")
	require.NoError(t, err)
	l := Limits{}.withDefaults()
	for what, limit := range map[string]time.Duration{
		"Hello, after the handshake":                                   l.HelloTimeout,
		"the first frame of a stream":                                  l.OpenTimeout,
		"the next bytes of a batch that has begun":                     l.BodyTimeout,
		"the answer to ProduceOpen, ConsumeOpen, KeyOpen or a Request": l.RequestTimeout,
		"a client that takes nothing of what is written":               l.WriteTimeout,
	} {
		require.Contains(t, string(text), fmt.Sprintf("| %s | %d s |", what, int(limit.Seconds())))
	}
}
