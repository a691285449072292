package archive

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"path"
	"strings"

	"github.com/klauspost/compress/s2"

	"github.com/trunkline/trunkline/internal/objectstore"
)

const (
	magic         = "TLA"
	formatVersion = 1
	// tombstone replaces a document that may not be deleted. Release 0.4 takes it for damage, and ignores the document too.
	tombstone = "TLA deleted"

	// These are the offsets of the fields of a document.
	versionAt, checksumAt, keyAt, randomAt, bodyAt = 3, 4, 8, 16, 24
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func documentChecksum(name string, data []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte(name), castagnoli), castagnoli, data[keyAt:])
}

func marshal(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	return s2.Encode(nil, text), err
}

func unmarshal(data []byte, v any) error {
	text, err := s2.Decode(nil, data)
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return nil
}

// encode returns a document. Its random bytes let a writer recognise it after the store's answer was lost.
func (a *Archive) encode(name string, v any) ([]byte, error) {
	body, err := marshal(v)
	if err != nil {
		return nil, err
	}
	data := make([]byte, bodyAt)
	data[copy(data, magic)] = formatVersion
	binary.BigEndian.PutUint64(data[keyAt:], a.key.id())
	_, _ = rand.Read(data[randomAt:]) // it never fails
	data = a.key.seal(data, name, body)
	binary.BigEndian.PutUint32(data[checksumAt:], documentChecksum(name, data))
	return data, nil
}

func (a *Archive) decode(name string, data []byte, v any) error {
	switch {
	case len(data) < bodyAt || string(data[:versionAt]) != magic || binary.BigEndian.Uint32(data[checksumAt:]) != documentChecksum(name, data):
		return fmt.Errorf("%w: its checksum is wrong", ErrDamaged)
	case data[versionAt] != formatVersion:
		return fmt.Errorf("it has format %d, which needs a newer release of Trunkline", data[versionAt])
	}
	key, err := a.key.find(binary.BigEndian.Uint64(data[keyAt:]))
	if err != nil {
		return err
	}
	body, err := key.open(name, bodyAt, data[bodyAt:])
	if err != nil {
		return err
	}
	return unmarshal(body, v)
}

// PutDocument creates or replaces a small object outside the log, such as a standby's report. It encodes v as JSON.
func (a *Archive) PutDocument(ctx context.Context, name string, v any) error {
	data, err := a.encode(name, v)
	if err != nil {
		return err
	}
	return a.put(ctx, name, data)
}

// GetDocument reads a document into v. If there is none, the error wraps ErrMissing.
func (a *Archive) GetDocument(ctx context.Context, name string, v any) error {
	data, err := a.get(ctx, name, 0, 0)
	if err != nil {
		return err
	}
	if string(data) == tombstone {
		return &ObjectError{name, ErrMissing}
	}
	if err := a.decode(name, data, v); err != nil {
		return &ObjectError{name, err}
	}
	return nil
}

// DeleteDocument removes a document if it exists. Without permission to delete, it leaves a tombstone, which is listed but
// reads as missing.
func (a *Archive) DeleteDocument(ctx context.Context, name string) error {
	err := a.remove(ctx, name)
	if errors.Is(err, objectstore.ErrDenied) {
		return a.put(ctx, name, []byte(tombstone))
	}
	return err
}

// ListDocuments returns the full names of the documents below dir, which ends with a slash.
func (a *Archive) ListDocuments(ctx context.Context, dir string) (names []string, _ error) {
	for name, err := range a.list(ctx, dir, "", listPage) {
		if err != nil {
			return nil, err
		}
		if !strings.HasPrefix(path.Base(name), ".") { // file managers and NFS leave such files
			names = append(names, name)
		}
	}
	return names, nil
}
