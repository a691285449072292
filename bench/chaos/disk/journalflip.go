package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Layout of a file of the Raft log, from package journal: rounds begin on blocks, with a magic and the file's id.
const (
	walBlock  = 4096
	walIDAt   = 8  // in a round's header
	walFileID = 32 // in the file's header
	// roundsAround is how many rounds of the file lie before and behind the damage, so that it is neither the header nor a torn end.
	roundsAround = 4
)

// middleOfJournal returns a place in a round of the Raft log that many rounds follow.
func middleOfJournal(data string) (string, int64, error) {
	var files []string
	err := filepath.WalkDir(data, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Name() == "quarantine" {
			return fs.SkipDir
		}
		if err == nil && filepath.Ext(path) == ".wal" {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		return "", 0, fmt.Errorf("raft log: %w", err)
	}
	for _, path := range slices.Backward(files) {
		text, err := os.ReadFile(path)
		if err != nil {
			return "", 0, fmt.Errorf("raft log: %w", err)
		}
		if rounds := roundsOf(text); len(rounds) > 2*roundsAround {
			return path, rounds[len(rounds)/2] + walIDAt + 8, nil
		}
	}
	return "", 0, fmt.Errorf("no file of the Raft log below %s has %d rounds", data, 2*roundsAround)
}

// roundsOf returns where the rounds of a file begin.
func roundsOf(file []byte) (at []int64) {
	if len(file) < 2*walBlock {
		return nil
	}
	magic, id := file[walBlock:walBlock+4], file[walFileID:walFileID+8]
	for i := walBlock; i+walBlock <= len(file); i += walBlock {
		if bytes.Equal(file[i:i+4], magic) && bytes.Equal(file[i+walIDAt:i+walIDAt+8], id) {
			at = append(at, int64(i))
		}
	}
	return at
}

// flip changes one bit of a byte, and back when called again.
func flip(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	b[0] ^= 0x10
	if err == nil {
		_, err = f.WriteAt(b, at)
	}
	return errors.Join(err, f.Close())
}
