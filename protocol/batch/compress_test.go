package batch

import (
	"bytes"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestALargeZstdWindowIsRead(t *testing.T) {
	plain := bytes.Repeat([]byte("record "), 100)
	var frame bytes.Buffer
	w, err := zstd.NewWriter(&frame, zstd.WithEncoderConcurrency(1))
	require.NoError(t, err)
	_, err = w.Write(plain)
	require.NoError(t, err)
	require.NoError(t, w.Flush()) // the header is written before the size is known
	require.NoError(t, w.Close())
	packed := frame.Bytes()
	packed[5] = (27 - 10) << 3 // 128 MiB, as at level 22

	var h zstd.Header
	require.NoError(t, h.Decode(limitWindow(packed)))
	require.EqualValues(t, protocol.MaxBatchBytesLimit, h.WindowSize)
	got, err := unpack(nil, Zstd, packed, len(plain))
	require.NoError(t, err)
	require.Equal(t, plain, got)
	require.EqualValues(t, (27-10)<<3, packed[5], "the batch itself stays as it is")
}
