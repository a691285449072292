package broker

import (
	"bufio"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// TestALogReaderThatHangs stops nobody, and is told what it missed.
func TestALogReaderThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		log := newTimeoutWriter(w)
		for i := range 5 {
			_, err := fmt.Fprintln(log, "line", i)
			require.NoError(t, err)
		}
		lines := bufio.NewReader(r)
		next := func() string {
			line, err := lines.ReadString('\n')
			require.NoError(t, err)
			return line
		}
		require.Equal(t, "line 0\n", next())
		synctest.Wait()
		go fmt.Fprintln(log, "line 5")
		require.Equal(t, "trunkline: 4 log lines were dropped because standard error was blocked\n", next())
		require.Equal(t, "line 5\n", next())
	})
}
