package wait

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestUntilEndsWithTheAnswerOrTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := Until(ctx, time.Hour, func() error { return io.EOF })
		require.ErrorIs(t, err, io.EOF)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Minute, time.Since(began))

		answers := []error{io.EOF, io.EOF, nil}
		require.NoError(t, Until(t.Context(), time.Second, func() error { return answers[time.Since(began)/time.Second-60] }))
		require.Equal(t, 62*time.Second, time.Since(began))
	})
}
