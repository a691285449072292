package queueindex

import (
	"bytes"
	"container/heap"
	"encoding/binary"
	"encoding/gob"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// manifestVersion changes with the meaning of any file. An index of another version is rebuilt.
	manifestVersion = 2
	// filteredVersion replaces it if there is a Pattern, so that release 0.4 does not take the index for complete.
	filteredVersion = 3
	// minStored is how many unfinished messages are worth a manifest. Fewer are read again after a restart.
	minStored = 100
)

// manifest is the state of an index. Its file is a gob followed by a little-endian CRC32C.
type manifest struct {
	Version int
	Keyed   bool
	Pattern string // see AddPlain
	End     protocol.Offset
	Step    protocol.Lease
	Clock   int64

	Scheduled, Expired offsetset.Set
	Priorities         [Priorities]offsetset.Set // that of the default priority is empty

	Timers             timerHeap
	Keys               []entry // by offset
	TimerRuns, KeyRuns []*run  // by offset
}

// Open returns the stored index of a name, or an empty one if there is none that can be used. The name must have no dot.
func Open(files Files, name string, keyed bool) *Index {
	x := &Index{files: files, name: name, stored: true, flushSize: runEntries}
	b, err := files.ReadFile(x.manifestName())
	n := len(b) - crc32.Size
	intact := err == nil && n > 0 && binary.LittleEndian.Uint32(b[n:]) == crc32.Checksum(b[:n], castagnoli)
	decoded := intact && gob.NewDecoder(bytes.NewReader(b[:n])).Decode(&x.m) == nil
	known := x.m.Version == manifestVersion || x.m.Version == filteredVersion
	if !decoded || !known || keyed && !x.m.Keyed {
		x.Reset(keyed)
	}
	return x
}

func (x *Index) manifestName() string { return x.name + ".manifest" }

// Reset empties the index and deletes its files.
func (x *Index) Reset(keyed bool) {
	err := removeFiles(x.files, x.owns)
	*x = Index{files: x.files, name: x.name, m: manifest{Version: manifestVersion, Keyed: keyed}, stored: err != nil, flushSize: runEntries}
}

func (x *Index) owns(file string) bool { return strings.HasPrefix(file, x.name+".") }

// Full reports whether Flush is due.
func (x *Index) Full() bool { return max(len(x.m.Timers), len(x.m.Keys)) >= x.flushSize }

// Flush moves entries from memory to new runs, unless most of them belong to final messages. After an error the entries
// stay in memory, and Full reports false until there are more.
func (x *Index) Flush() error {
	x.dropFinalEntries()
	x.flushSize = max(len(x.m.Timers), len(x.m.Keys)) + runEntries
	if len(x.m.Timers) >= runEntries/2 {
		slices.SortFunc(x.m.Timers, compareEntries) // a sorted slice is still a heap
		r, err := x.writeRun(x.m.Timers, nil)
		if err != nil {
			return err
		}
		x.m.TimerRuns, x.m.Timers, x.stored = append(x.m.TimerRuns, r), nil, true
	}
	if len(x.m.Keys) >= runEntries/2 {
		sorted := slices.Clone(x.m.Keys)
		slices.SortFunc(sorted, compareEntries)
		r, err := x.writeRun(sorted, keyTrailer(sorted))
		if err != nil {
			return err
		}
		x.m.KeyRuns, x.m.Keys, x.stored = append(x.m.KeyRuns, r), nil, true
	}
	x.flushSize = runEntries
	return nil
}

func (x *Index) dropFinalEntries() {
	final := func(e entry) bool { return x.final.Contains(e.offset()) }
	x.m.Timers, x.m.Keys = slices.DeleteFunc(x.m.Timers, final), slices.DeleteFunc(x.m.Keys, final)
	heap.Init(&x.m.Timers)
}

// Changed reports whether Save has something to do.
func (x *Index) Changed() bool { return x.changed }

// Save frees the memory and the runs that are no longer needed, and writes the manifest.
func (x *Index) Save() error {
	if !x.changed {
		return nil
	}
	x.dropFinalEntries()
	x.m.Timers, x.m.Keys = append(timerHeap(nil), x.m.Timers...), append([]entry(nil), x.m.Keys...)
	obsolete := func(r *run) bool { return r.Fired == r.Entries || x.final.NextAbsent(r.First) > r.Last }
	x.tidy = x.tidy && !slices.ContainsFunc(slices.Concat(x.m.TimerRuns, x.m.KeyRuns), obsolete)
	x.m.TimerRuns, x.m.KeyRuns = slices.DeleteFunc(x.m.TimerRuns, obsolete), slices.DeleteFunc(x.m.KeyRuns, obsolete)
	if unfinished := uint64(x.m.End) - (x.final.CountFrom(0) - x.final.CountFrom(x.m.End)); unfinished < minStored && !x.stored {
		x.changed = false
		return nil
	}
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(&x.m); err != nil {
		return err
	}
	x.stored = true
	if err := x.files.WriteFile(x.manifestName(), binary.LittleEndian.AppendUint32(b.Bytes(), crc32.Checksum(b.Bytes(), castagnoli))); err != nil {
		return err
	}
	x.changed = false
	if x.tidy { // The directory has the files of all indexes, so listing it for each would take quadratic time.
		return nil
	}
	used := map[string]bool{x.manifestName(): true}
	for _, r := range slices.Concat(x.m.TimerRuns, x.m.KeyRuns) {
		used[x.runName(r)] = true
	}
	err := removeFiles(x.files, func(file string) bool { return x.owns(file) && !used[file] })
	x.tidy = err == nil
	return err
}
