package blackbox

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/version"
)

func TestProgramsReportTheRelease(t *testing.T) {
	require.Regexp(t, `^\d+\.\d+\.\d+(-\w+)?$`, version.Release)
	for _, name := range []string{"trunklined", "trunkline", "trunkbench"} {
		out, err := exec.CommandContext(t.Context(), filepath.Join(binaries, name), "--version").Output()
		require.NoError(t, err)
		require.Contains(t, string(out), name+" version "+version.Release)
	}
}
