package archive

import (
	"errors"
	"fmt"
)

// Errors to test for with [errors.Is].
var (
	// ErrIncomplete means that the export was not finished.
	ErrIncomplete = errors.New("the export is not complete: run the same export again to finish it")
	// ErrOtherExport means that the directory holds a different export.
	ErrOtherExport = errors.New("the directory holds another export")
	// ErrShape means that the topic exists with different partitions, replicas or settings.
	ErrShape = errors.New("a topic of this name exists and is different")
	// ErrSource means that an import would write the records into the topic that they were exported from.
	ErrSource = errors.New("this is the topic that was exported, and it has been written to: import into another one (--topic)")
	// ErrTooLarge means that a JSON file exceeds the limit given in the package documentation. Cursors are what makes a
	// file large, and an export of some partitions contains only their cursors.
	ErrTooLarge = errors.New("too many cursors for one file (use topic export --partitions to export fewer)")
	// ErrTombstonesExpired means that the export of a compacted topic took so long that it may have missed a deletion.
	ErrTombstonesExpired = errors.New("keys were deleted during the export, and their tombstones expired before it reached them: " +
		"export into a new directory, and raise the topic's tombstone retention if that takes as long")
	// ErrTopicChanged means that the topic is not the one with which the export began.
	ErrTopicChanged = errors.New("the topic was deleted and created again since the export began")
)

// errChanged is damage that only a checksum reveals, so its position is unknown.
var errChanged = errors.New("it was changed after it was written")

// DamageError reports where a file is corrupt.
type DamageError struct {
	File string
	Byte int64 // offset in the file at which the damage begins
	Err  error // what is wrong there
}

// Error implements error.
func (e *DamageError) Error() string {
	if errors.Is(e.Err, errChanged) {
		return fmt.Sprintf("%s is damaged: %v", e.File, e.Err)
	}
	return fmt.Sprintf("%s is damaged at byte %d: %v", e.File, e.Byte, e.Err)
}

// Unwrap returns the underlying error.
func (e *DamageError) Unwrap() error { return e.Err }
