package broker

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryKeyAcceptsTheSameUnits(t *testing.T) {
	spellings := map[string]map[string]string{"duration": {"7d": "168h"}, "size": {"64Mi": "67108864", "1.5GiB": "1610612736"}}
	for _, key := range Keys() {
		for text, plain := range spellings[key.Type()] {
			var got, want Config
			require.NoError(t, got.Set(key.Name, text))
			require.NoError(t, want.Set(key.Name, plain))
			require.NotZero(t, got, key.Name)
			require.Equal(t, want, got, key.Name)
		}
	}
}
