package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestDeleteProducer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, _ := filled(t, 1, 1)
		for range 2 {
			p, err := c.Producer(within(t), "t", client.WithProducerName("gateway"))
			require.NoError(t, err)
			require.NoError(t, p.Close(within(t)))
		}
		all, err := c.Admin().Producers(within(t))
		require.NoError(t, err)
		require.Len(t, all, 1)
		require.Equal(t, "gateway", all[0].Name)
		require.EqualValues(t, 2, all[0].Epoch)
		require.NoError(t, c.Admin().DeleteProducer(within(t), "gateway"))
		require.ErrorIs(t, c.Admin().DeleteProducer(within(t), "gateway"), client.ErrNotFound)
		all, err = c.Admin().Producers(within(t))
		require.NoError(t, err)
		require.Empty(t, all)
	})
}
