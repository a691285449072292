package native

import (
	"testing"

	"github.com/stretchr/testify/require"
)

type preferableStream struct {
	*memStream
	preferred bool
}

func (s *preferableStream) Prefer() { s.preferred = true }

func TestOnlyASmallResponseGoesBeforeRecords(t *testing.T) {
	for size, want := range map[int]bool{maxWriteBytes: true, maxWriteBytes + 1: false} {
		s := &preferableStream{memStream: newMemStream(nil, nil, nil)}
		require.NoError(t, writeResponse(&stream{Stream: s}, make([]byte, size)))
		require.Equal(t, size, s.out.Len())
		require.Equal(t, want, s.preferred, "%d bytes", size)
	}
}
