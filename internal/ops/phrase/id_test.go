package phrase_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/ops/phrase"
)

func TestEscapedIDsAreHarmlessAndReversible(t *testing.T) {
	for id, want := range map[string]string{
		"billing-7f3a_1.eu:0/a+b": "billing-7f3a_1.eu:0/a+b",
		"z\u00fcrich":             "z\u00fcrich",
		"--help":                  "%2D-help",
		"50% off":                 "50%25%20off",
		"`a`;$(b)'\"":             "%60a%60%3B%24%28b%29%27%22",
		"\x1b[2J\t\n\x00":         "%1B%5B2J%09%0A%00",
		"\xff\u202e\ufffd":        "%FF%E2%80%AE%EF%BF%BD",
	} {
		require.Equal(t, want, phrase.EscapeID(id))
		back, err := phrase.UnescapeID(want)
		require.NoError(t, err)
		require.Equal(t, id, back)
	}
	_, err := phrase.UnescapeID("50% off")
	require.ErrorContains(t, err, "write %25")
}
