package protocol

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryTopicHasItsOwnDefaultDeadLetterTopic(t *testing.T) {
	fits := strings.Repeat("a", MaxNameBytes-len(DeadLetterSuffix))
	require.Equal(t, fits+".dead", DefaultDeadLetterTopic(fits))
	seen := map[string]bool{}
	for _, topic := range []string{fits, fits + "a", fits + "b", fits + ".dead", DefaultDeadLetterTopic(fits + "a")} {
		name := DefaultDeadLetterTopic(topic)
		require.True(t, ValidName(name) && name != topic && !seen[name], name)
		seen[name] = true
	}
}
