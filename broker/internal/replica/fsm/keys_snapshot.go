package fsm

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	rowsHeaderSize = 8
	// maxRowsBytes bounds a chunk of rows, which ends with the row that takes it to snapshotChunk.
	maxRowsBytes = snapshotChunk + 2*protocol.MaxBatchBytesLimit
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// saveKeys writes the rows of a key index in order, in chunks of which the last one is empty:
//
//	u32 length of the rows | u32 CRC32C of the rows | for each row: uvarint length | key | uvarint length | value
func (m *Machine) saveKeys(keys *keystore.Snapshot, w io.Writer) error {
	var from []byte
	for chunk := make([]byte, rowsHeaderSize); ; chunk = chunk[:rowsHeaderSize] {
		var last []byte
		err := keys.View(func(v *keyindex.View) error {
			return v.Rows(from, func(key, value []byte) bool {
				chunk = append(binary.AppendUvarint(chunk, uint64(len(key))), key...)
				last = chunk[len(chunk)-len(key):]
				chunk = append(binary.AppendUvarint(chunk, uint64(len(value))), value...)
				return len(chunk) < snapshotChunk
			})
		})
		if err != nil {
			m.cfg.Log.Warn("snapshot stream ends early", "error", err)
			return sm.ErrSnapshotStopped // see snapshotState.save
		}
		from = append(bytes.Clone(last), 0)
		rows := chunk[rowsHeaderSize:]
		binary.BigEndian.PutUint32(chunk, uint32(len(rows)))
		binary.BigEndian.PutUint32(chunk[4:], crc32.Checksum(rows, castagnoli))
		if _, err := w.Write(chunk); err != nil || len(rows) == 0 {
			return err
		}
	}
}

// receiveKeys builds a durable key index of a new generation from the stream. On an error nothing of it is left.
func (m *Machine) receiveKeys(in *streamReader, st *state.State, generation uint64, stopc <-chan struct{}) (*keyStore, error) {
	keys, err := m.newKeys(generation, keystore.Create)
	if err != nil {
		return nil, err
	}
	if err = m.receiveRows(in, keys, stopc); err == nil {
		err = keys.View(func(v *keyindex.View) error {
			if v.Summary != st.Keys {
				return in.damage("the summary of the key index differs from that of the state")
			}
			return v.Verify(func(int) error { return await(nil, 0, stopc) })
		})
	}
	if err == nil {
		err = keys.Checkpoint(st.Applied)
	}
	if err != nil {
		_ = keys.Close()                 // the first error counts
		_ = m.cfg.FS.RemoveAll(keys.dir) // or the next Open does it
		return nil, keys.describe(err)
	}
	return keys, nil
}

func (m *Machine) receiveRows(in *streamReader, keys *keyStore, stopc <-chan struct{}) error {
	b := keys.NewBatch()
	defer b.Discard()
	var previous []byte
	for !wait.IsClosed(stopc) {
		rows, err := in.rows()
		if err != nil || len(rows) == 0 {
			return err
		}
		if err := m.askForRoom(in, len(rows)); err != nil {
			return err
		}
		for len(rows) > 0 {
			key, rest := cutField(rows)
			value, rest := cutField(rest)
			if len(value) == 0 || bytes.Compare(key, previous) <= 0 {
				return in.damage("a row of the key index is malformed or out of order")
			}
			if err := b.Set(key, value); err != nil {
				return err
			}
			previous, rows = append(previous[:0], key...), rest
		}
		if err := b.Commit(); err != nil {
			return err
		}
	}
	return sm.ErrSnapshotStopped
}

// cutField splits off a field that begins with its length. It returns nil twice if there is none.
func cutField(b []byte) (field, rest []byte) {
	length, n := binary.Uvarint(b)
	if n <= 0 || length > uint64(len(b)-n) {
		return nil, nil
	}
	return b[n:][:length], b[n:][length:]
}

// rows returns the next chunk of rows, valid until the following call.
func (s *streamReader) rows() ([]byte, error) {
	head, err := s.bytes(rowsHeaderSize)
	if err != nil {
		return nil, err
	}
	length := int(binary.BigEndian.Uint32(head))
	if length < 0 || length > maxRowsBytes {
		return nil, s.damage("a chunk of rows claims %d bytes", length)
	}
	s.buf = slices.Grow(s.buf[:0], length)[:length]
	if _, err := io.ReadFull(s.r, s.buf); err != nil {
		return nil, s.ended(err)
	}
	if crc32.Checksum(s.buf, castagnoli) != binary.BigEndian.Uint32(head[4:]) {
		return nil, s.damage("a chunk of rows has a wrong checksum")
	}
	s.at += int64(length)
	return s.buf, nil
}
