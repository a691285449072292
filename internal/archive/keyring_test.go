package archive

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

func TestEarlierKeysReadWhatTheyWrote(t *testing.T) {
	store, ctx := &objectstoretest.Memory{}, t.Context()
	open := func(file string) *Archive { return New(store, must(ParseKey([]byte(file)))) }
	binary, newer, unused := strings.Repeat("\x81 ", 16), strings.Repeat("n", 32), strings.Repeat("u", 32)
	w := open(binary).NewBaseWriter(1)
	ref := must(w.Add(ctx, []byte("old")))
	require.NoError(t, w.Flush(ctx))
	require.NoError(t, open(binary).PutDocument(ctx, "old", 1))

	needed := "# 2026\r\nread-base64: " + base64.StdEncoding.EncodeToString([]byte(binary)) + "\r\n\r\n write: " + newer + "\r\n"
	all := open(needed + "read: " + unused)
	require.Equal(t, "old", string(must(all.ReadBlocks(ctx, ref))[0]))
	require.NoError(t, all.GetDocument(ctx, "old", new(int)))
	require.NoError(t, all.Probe(ctx))
	require.NoError(t, all.PutDocument(ctx, "new", 2))
	require.NoError(t, open(newer).GetDocument(ctx, "new", new(int)))

	_, err := open(newer).ReadBlocks(ctx, ref)
	require.ErrorIs(t, err, ErrKey)
	require.False(t, IsDamage(err))
	require.ErrorIs(t, open(newer).Probe(ctx), ErrKey)
	require.ErrorIs(t, open(binary).Probe(ctx), ErrKey)
	require.NoError(t, open(needed).Probe(ctx))
}

func TestMistakesInAListOfKeysAreExplained(t *testing.T) {
	key := strings.Repeat("k", 32)
	for file, reason := range map[string]string{
		"read: " + key:                       "but 0 do",
		"write: " + key + "\nwrite: " + key:  "but 2 do",
		key + "\nread: " + key:               "line 1: it must begin",
		"write: " + key + "\nread: short":    "line 2: the key has 5 bytes",
		"write: " + key + "\nread-base64: ?": "line 2: illegal base64",
	} {
		_, err := ParseKey([]byte(file))
		require.ErrorContains(t, err, reason)
		require.NotContains(t, err.Error(), key)
	}
}
