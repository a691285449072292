package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/archive"
)

// TestResumedExportWarnsOfItsAge: the same command every night succeeds, and copies nothing from the second night on.
func TestResumedExportWarnsOfItsAge(t *testing.T) {
	started := time.Date(2026, 1, 2, 3, 0, 0, 9e8, time.UTC)
	for begun, want := range map[time.Time]string{
		started.Truncate(time.Second): "",
		started.Add(5 * time.Second):  "",
		started.AddDate(0, 0, -1):     "began at 2026-01-01T03:00:00Z, and records published since then are not in it",
	} {
		var out strings.Builder
		require.NoError(t, printAge(&out, &archive.Manifest{Begun: begun}, started))
		require.Contains(t, out.String(), want)
		require.Equal(t, want == "", out.Len() == 0, out.String())
	}
}

func TestAnExportSaysThatPartitionsAreMissing(t *testing.T) {
	for have, partial := range map[int]bool{2: true, 3: false} {
		var out strings.Builder
		require.NoError(t, printManifest(&out, "good:", &archive.Manifest{Topic: archive.Shape{Partitions: 3}, Partitions: make([]archive.Partition, have)}))
		require.Equal(t, partial, strings.Contains(out.String(), "of the topic's 3 partitions"), out.String())
	}
}

func TestAnExportWithLossesHasItsOwnExitCode(t *testing.T) {
	for m, want := range map[*archive.Manifest]error{
		{}:                                    nil,
		{GroupsLost: true}:                    exitLosses,
		{Topic: archive.Shape{Partitions: 1}}: exitLosses,
		{Partitions: []archive.Partition{{PlannedEnd: 1}}}: exitLosses,
	} {
		var out strings.Builder
		require.Equal(t, want, reportExport(&out, &out, m, archive.ExportOptions{}, time.Time{}), out.String())
	}
}
