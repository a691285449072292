package storefs

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBriefDatasyncReportsFailure(t *testing.T) {
	f, err := OS.Create(filepath.Join(t.TempDir(), "file"))
	require.NoError(t, err)
	require.NoError(t, BriefDatasync(f))
	require.NoError(t, f.Close())
	require.Error(t, BriefDatasync(f))
}
