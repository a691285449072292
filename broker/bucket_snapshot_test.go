package broker

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestLongReadsUseASnapshot rewrites all keys, and adds one, after a reader and a listing have begun.
func TestLongReadsUseASnapshot(t *testing.T) {
	runTableTest(t, 1, "cleanup.policy=compact", func(x *tableTest) {
		const keys = 100 // their values exceed a reader's credit
		b := x.newBucket("b", 1)
		rewrite := func(round int) {
			for i := range keys + round {
				_, err := b.Put(x.ctx, fmt.Sprintf("k%03d", i), bytes.Repeat([]byte{byte(round)}, 100<<10))
				require.NoError(x, err)
			}
		}
		rewrite(0)
		r, err := x.native.Reader(x.ctx, "b", client.StartAt(client.LatestPerKey()), client.StopAtEnd())
		require.NoError(x, err)
		defer r.Close(x.ctx)
		n := 0
		for e, err := range b.Entries(x.ctx, "") {
			require.NoError(x, err)
			m, err := r.Receive(x.ctx)
			require.NoError(x, err)
			require.Equal(x, fmt.Sprintf("k%03d", n), e.Key)
			require.Equal(x, e.Key, string(m.Key))
			require.Equal(x, []byte{0, 0}, []byte{e.Value[0], m.Value[0]}, e.Key)
			if n++; n == 1 {
				rewrite(1)
			}
		}
		require.Equal(x, keys, n)
		_, err = r.Receive(x.ctx)
		require.ErrorIs(x, err, io.EOF)
	})
}
