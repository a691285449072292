package queueindex

import (
	"cmp"
	"hash/crc32"
	"iter"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
)

// The trailer of a run of keys has the first entry of each block, followed by a Bloom filter. The filter has one word
// for every keysPerWord entries and sets four bits of one word per key, which lets about 3 % of other keys through.
const keysPerWord = 8

func filterWords(entries int) int { return entries/keysPerWord + 1 }

// filterBits returns the word of a filter that stands for a hash, and the bits in it.
func filterBits(filter []uint64, hash uint64) (word *uint64, bits uint64) {
	return &filter[hash>>24%uint64(len(filter))], 1<<(hash&63) | 1<<(hash>>6&63) | 1<<(hash>>12&63) | 1<<(hash>>18&63)
}

func keyTrailer(sorted []entry) (trailer []uint64) {
	for block := range slices.Chunk(sorted, blockEntries) {
		trailer = append(trailer, block[0].Key, block[0].Value)
	}
	filter := make([]uint64, filterWords(len(sorted)))
	for _, e := range sorted {
		word, bits := filterBits(filter, e.Key)
		*word |= bits
	}
	return append(trailer, filter...)
}

// WithKey yields, in ascending order, the messages in [from, to) that have a key. It may also yield messages that are
// final or whose keys have the same hash. After an error, the caller must Reset the index.
func (x *Index) WithKey(key []byte, from, to protocol.Offset) iter.Seq2[protocol.Offset, error] {
	hash := xxhash.Sum64(key)
	return func(yield func(protocol.Offset, error) bool) {
		visit := func(entries []entry) bool {
			for _, e := range entries {
				if o := e.offset(); e.Key == hash && from <= o && o < to && !yield(o, nil) {
					return false
				}
			}
			return true
		}
		for _, r := range x.m.KeyRuns {
			if r.Last < from || r.First >= to {
				continue
			}
			entries, err := x.blocksWith(r, entry{hash, uint64(from) << 1}, entry{hash, uint64(to) << 1})
			if err != nil {
				yield(0, err)
			}
			if err != nil || !visit(entries) {
				return
			}
		}
		position := func(o protocol.Offset) int {
			i, _ := slices.BinarySearchFunc(x.m.Keys, o, func(e entry, o protocol.Offset) int { return cmp.Compare(e.offset(), o) })
			return i
		}
		visit(x.m.Keys[position(from):position(max(from, to))])
	}
}

// HashKey returns the hash by which the index knows a key.
func HashKey(key string) uint64 { return xxhash.Sum64String(key) }

// KeyHashes calls visit for each of the wanted messages that has a key entry. Messages with the same hash come in
// ascending order. After an error, the caller must Reset the index.
func (x *Index) KeyHashes(wanted *offsetset.Set, visit func(hash uint64, o protocol.Offset)) error {
	filter := func(entries []entry) {
		for _, e := range entries {
			if wanted.Contains(e.offset()) {
				visit(e.Key, e.offset())
			}
		}
	}
	for _, r := range x.m.KeyRuns {
		if wanted.CountFrom(r.First) == wanted.CountFrom(r.Last+1) {
			continue
		}
		for n := range r.blocks() {
			block, err := x.readBlock(r, n)
			if err != nil {
				return err
			}
			filter(block)
		}
	}
	filter(x.m.Keys)
	return nil
}

// blocksWith returns the entries of the blocks of a run that may have entries in [from, to), which have the same hash.
func (x *Index) blocksWith(r *run, from, to entry) (entries []entry, err error) {
	blocks := r.blocks()
	if r.trailer == nil {
		if r.trailer, err = x.readWords(r, r.Entries*entryBytes+blocks*crc32.Size, 2*blocks+filterWords(r.Entries)); err != nil {
			return nil, err
		}
	}
	if word, bits := filterBits(r.trailer[2*blocks:], from.Key); *word&bits != bits {
		return nil, nil
	}
	firstOf := func(block int) entry { return entry{r.trailer[2*block], r.trailer[2*block+1]} }
	n := sort.Search(blocks, func(n int) bool { return compareEntries(firstOf(n), from) > 0 })
	for n = max(0, n-1); n < blocks && compareEntries(firstOf(n), to) < 0; n++ {
		block, err := x.readBlock(r, n)
		if err != nil {
			return nil, err
		}
		entries = append(entries, block...)
	}
	return entries, nil
}
