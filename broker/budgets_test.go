package broker

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBudgetsAddUpToLessThanTheMemory(t *testing.T) {
	cfg := Config{}.WithDefaults()
	manual, err := os.ReadFile("../docs/limits.md")
	require.NoError(t, err)
	for _, memory := range []int64{384 << 20, 1536 << 20, 48 << 30} {
		b := newBudgets(&cfg, memory)
		require.LessOrEqual(t, b.parts, int64(maxMemoryParts))
		sum := b.tailCache + b.keyCache + b.filterCache + b.raftQueue + b.receiveBuffers + b.maxConsoleClients*consoleClientBytes
		for _, u := range b.usage() {
			require.Contains(t, string(manual), u.Name)
			if u.Unit == "bytes" {
				sum += u.Limit
			} else if u.Name == "connection_memory" {
				sum += u.Limit * connectionBytes
			}
		}
		require.Less(t, int64(sum), memory/16*15)
		if memory > 1<<30 {
			require.Equal(t, cfg.Limits.MaxConnections, b.quic.Limit())
		}
	}
}
