package blackbox

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// fileKind is one kind of file or directory in a data directory.
type fileKind struct {
	name string
	path string // a regular expression for the name within the data directory, after markAge
	// optional kinds are not in every directory. The sweep fails if it finds none of another kind, since it would skip that unnoticed.
	optional bool
	// index kinds belong to the sweeps of indexes, and all other kinds to the other sweeps.
	index bool
}

const (
	inHost     = `raft/host/\d+`
	inWAL      = inHost + `/journal/wal-\d+`
	inMetaPart = inHost + `/snapshot-part-1`
	inPart     = inHost + `/snapshot-part-\d\d+`
	inReplica  = `partitions/\d+`
	inLog      = inReplica + `/data/log\.\d+`
	inKeys     = inReplica + `/data/keys\.\d+`
	inQueues   = inReplica + `/data/queues\.\d+`
)

// fileKinds are all that a broker writes. The first one that matches counts.
var fileKinds = []fileKind{
	{name: "data-dir", path: ``},
	{name: "identity.json", path: `identity\.json`},
	{name: "lock", path: `lock`},
	{name: "stopped", path: `stopped`, optional: true},
	{name: "quic.key", path: `quic\.key`},
	{name: "operator-token", path: `operator-token`},
	{name: "context.json", path: `context\.json`},
	{name: "quarters.json", path: `quarters\.json`, optional: true},
	// Only a lone broker has its certificates here. Those of a cluster come from the operator and are not replicated.
	{name: "pki-dir", path: `pki`, optional: true},
	{name: "pki-lock", path: `pki/\.lock`, optional: true},
	{name: "pki-ca", path: `pki/ca\.pem`, optional: true},
	{name: "pki-ca-key", path: `pki/ca-key\.pem`, optional: true},
	{name: "pki-broker", path: `pki/broker-\d+\.pem`, optional: true},

	{name: "raft-dir", path: `raft`},
	{name: "raft-identity", path: `raft/identity\.json`},
	{name: "raft-lock", path: `raft/LOCK`},
	{name: "raft-host-id", path: `raft/NODEHOST\.ID`},
	{name: "raft-flag", path: `raft/dragonboat\.ds`},
	{name: "raft-host-dir", path: `raft/host(/\d+)?`},
	{name: "raft-host-link", path: `raft/[^/]+ link`},
	{name: "journal-dir", path: inHost + `/journal`},
	{name: "journal-meta", path: inHost + `/journal/journal\.meta`},
	{name: "journal-wal-dir", path: inWAL},
	{name: "journal-file-full", path: inWAL + `/\w+\.wal sealed`},
	{name: "journal-file-current", path: inWAL + `/\w+\.wal last`},
	{name: "journal-file-next", path: inWAL + `/\w+\.wal unused`, optional: true},
	{name: "journal-file-spare", path: inWAL + `/(spare|new)-\w+`, optional: true},
	{name: "journal-mark", path: inWAL + `/newest-\w+`},
	{name: "journal-bulk", path: inWAL + `/\w+\.bulk`},
	{name: "metadata-snapshot-dir", path: inMetaPart + `(/snapshot-1-\d+(/snapshot-\w+)?)?`},
	{name: "metadata-snapshot", path: inMetaPart + `/snapshot-1-\d+/snapshot-\w+/snapshot-\w+\.gbsnap`},
	{name: "partition-snapshot-dir", path: inPart + `(/snapshot-\d+-\d+(/snapshot-\w+)?)?`},
	{name: "partition-snapshot", path: inPart + `/snapshot-\d+-\d+/snapshot-\w+/snapshot-\w+\.gbsnap`},
	{name: "snapshot-flag", path: inHost + `/snapshot-part-\d+/.*/(dragonboat\.snapshot\.message|snapshot\.metadata)`},
	{name: "snapshot-unfinished", path: inHost + `/snapshot-part-\d+/.*\.(generating|receiving)(/.*)?`, optional: true},

	{name: "partitions-dir", path: `partitions`},
	{name: "partition-dir", path: inReplica},
	{name: "partition-identity", path: inReplica + `/identity`},
	{name: "partition-data-dir", path: inReplica + `/data`},
	{name: "checkpoint", path: inReplica + `/data/checkpoint`},
	{name: "log-dir", path: inLog},
	{name: "sealed-segment", path: inLog + `/\d+\.log sealed`},
	{name: "sealed-index", path: inLog + `/\d+\.idx sealed`},
	{name: "sealed-refs", path: inLog + `/\d+\.ref sealed`},
	{name: "sealed-bulk", path: inLog + `/\d+\.\d+\.bulk sealed`},
	{name: "last-segment", path: inLog + `/\d+\.log last`},
	{name: "last-index", path: inLog + `/\d+\.idx last`},
	{name: "last-refs", path: inLog + `/\d+\.ref last`},
	{name: "last-bulk", path: inLog + `/\d+\.\d+\.bulk last`},
	{name: "time-blocks", path: inLog + `/(\d+|dropped)\.tix( \w+)?`},
	{name: "temporary", path: `.*\.(tmp|new)`, optional: true},

	{name: "keys-dir", path: inKeys, index: true},
	{name: "keys-manifest", path: inKeys + `/manifest\.\d+`, index: true}, // with Pebble's manifest, options and markers
	{name: "keys-table", path: inKeys + `/\d+\.sst`, index: true},
	{name: "keys-blob", path: inKeys + `/\d+\.blob`, index: true},
	{name: "queues-dir", path: inQueues, index: true},
	{name: "queues-manifest", path: inQueues + `/[\w-]+\.manifest`, index: true},
	{name: "queues-run", path: inQueues + `/[\w-]+\.[0-9a-f]{16}`, index: true},
}

// filesByKind returns the names of everything in a data directory. It fails the test for a name that is of no known kind.
func filesByKind(t *testing.T, root string) map[string][]string {
	t.Helper()
	patterns := make([]*regexp.Regexp, len(fileKinds))
	for i, k := range fileKinds {
		patterns[i] = regexp.MustCompile("^(" + k.path + ")$")
	}
	found := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(fingerprint(t, root))) {
		marked := strings.TrimPrefix(name[1:], "/") + markAge(filepath.Join(root, name))
		i := slices.IndexFunc(patterns, func(p *regexp.Regexp) bool { return p.MatchString(marked) })
		require.GreaterOrEqual(t, i, 0, "%q is of no known kind: add it to fileKinds, so that the sweep damages it", marked)
		found[fileKinds[i].name] = append(found[fileKinds[i].name], name)
	}
	return found
}

// markAge returns what a name does not tell: whether a file of the journal or of a segment is still written to, or that it is a link.
func markAge(path string) string {
	if _, err := os.Readlink(path); err == nil {
		return " link"
	}
	dir, name := filepath.Split(path)
	var series []string
	switch {
	case strings.HasSuffix(name, ".wal"):
		const headerBytes = 4096
		series, _ = filepath.Glob(dir + "*.wal") // the pattern is well formed
		series = slices.DeleteFunc(series, func(file string) bool { return len(usedBytes(file)) <= headerBytes })
	case strings.HasPrefix(filepath.Base(dir), "log."):
		series, _ = filepath.Glob(dir + "*.log")
		base, _, _ := strings.Cut(name, ".")
		path = dir + base + ".log"
	default:
		return ""
	}
	switch slices.Index(series, path) {
	case -1:
		return " unused"
	case len(series) - 1:
		return " last"
	}
	return " sealed"
}

// usedBytes returns a file without the zeros at its end, and nothing for a directory.
func usedBytes(path string) []byte {
	b, _ := os.ReadFile(path) // what cannot be read has no bytes to damage
	for zeros := make([]byte, 4096); bytes.HasSuffix(b, zeros); {
		b = b[:len(b)-len(zeros)]
	}
	return bytes.TrimRight(b, "\x00")
}

// usedPosition returns a random position in a file that is not in a hole or in padding, where damage would have no effect.
func usedPosition(path string, random *rand.Rand) int {
	b := usedBytes(path)
	at := random.IntN(len(b))
	return at + slices.IndexFunc(b[at:], func(c byte) bool { return c != 0 })
}

// damage is one way to harm a file or directory. older are the earlier versions of it that differ from it.
type damage struct {
	name    string
	applies func(path string, older []string) bool
	do      func(t *testing.T, path string, older []string, random *rand.Rand) (detail string)
}

func hasBytes(path string, _ []string) bool { return len(usedBytes(path)) > 0 }

// hasFooter reports whether a file is one of Pebble's, whose short footer a random position would hardly ever hit.
func hasFooter(path string, _ []string) bool {
	return (strings.HasSuffix(path, ".sst") || strings.HasSuffix(path, ".blob")) && len(usedBytes(path)) > footerBytes
}

const footerBytes = 38

var damages = []damage{
	{"deleted", func(string, []string) bool { return true }, func(t *testing.T, path string, _ []string, _ *rand.Rand) string {
		require.NoError(t, os.RemoveAll(path))
		return ""
	}},
	{"truncated", hasBytes, func(t *testing.T, path string, _ []string, random *rand.Rand) string {
		size := usedPosition(path, random)
		if random.IntN(4) == 0 {
			size = 0
		}
		require.NoError(t, os.Truncate(path, int64(size)))
		return fmt.Sprintf("to %d bytes", size)
	}},
	{"flipped", hasBytes, func(t *testing.T, path string, _ []string, random *rand.Rand) string {
		at := usedPosition(path, random)
		detail := fmt.Sprintf("at byte %d of %d", at, len(usedBytes(path)))
		flipAt(t, path, at)
		return detail
	}},
	{"footer", hasFooter, func(t *testing.T, path string, _ []string, random *rand.Rand) string {
		back := 1 + random.IntN(footerBytes)
		flipAt(t, path, len(usedBytes(path))-back)
		return fmt.Sprintf("flipped %d bytes before the end", back)
	}},
	{"older", func(_ string, older []string) bool { return len(older) > 0 }, func(t *testing.T, path string, older []string, random *rand.Rand) string {
		from := older[random.IntN(len(older))]
		copyTree(t, from, path)
		return "from " + from
	}},
}
