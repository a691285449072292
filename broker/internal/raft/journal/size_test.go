package journal

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLogSizeCountsRealBytes(t *testing.T) {
	const short, long = 10, 5000
	const shortRecord, longRecord = recordHeaderBytes + entryHeaderBytes + short, recordHeaderBytes + entryHeaderBytes + referenceBytes + long
	fs := newMem(t)
	// Files have the default size, so none is reclaimed: that would join records and save their headers.
	opts := Options{FS: fs, Bulky: withBulk(fs).Bulky, BulkBytes: long}
	j := openWith(t, opts)
	want := func(upTo, wantEntries, wantBytes uint64) {
		t.Helper()
		entries, bytes := j.LogSize(1, 1, upTo)
		require.Equal(t, []uint64{wantEntries, wantBytes}, []uint64{entries, bytes})
	}
	want(10, 0, 0)
	for _, e := range append(entries(1, 20, 1, short), entries(21, 24, 1, long)...) {
		save(t, j, update(1, entries(e.Index, e.Index, 1, len(e.Cmd))))
	}
	want(24, 24, 20*shortRecord+4*longRecord)
	want(21, 21, 20*shortRecord+longRecord)
	require.EqualValues(t, 23, j.KeepFrom(1, 1, 24, 2*longRecord))
	require.EqualValues(t, 19, j.KeepFrom(1, 1, 21, longRecord+2*shortRecord))
	require.EqualValues(t, 24, j.KeepFrom(1, 1, 24, 1), "the newest entry stays")

	save(t, j, update(1, entries(24, 24, 2, short))) // replaces a long one
	require.NoError(t, j.RemoveEntriesTo(1, 1, 15))
	want(24, 9, 6*shortRecord+3*longRecord)
	require.NoError(t, j.Close())
	j = openWith(t, opts)
	want(24, 9, 6*shortRecord+3*longRecord)
}
