package archive

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"unicode/utf16"
	"unicode/utf8"
)

const minKeyBytes = 32

// Key encrypts an archive. Its methods accept nil, which leaves data as it is.
type Key struct {
	secret  []byte
	others  []*Key      // which only read
	hasRead atomic.Bool // a document was found with this key
}

// parseOneKey returns the key in the contents of a file. In a text file, the encoding and white space do not matter.
func parseOneKey(file []byte) (*Key, error) {
	if text := keyText(file); len(file) > minKeyBytes && utf8.Valid(text) {
		file = bytes.Join(bytes.Fields(text), nil)
	}
	if len(file) < minKeyBytes {
		return nil, fmt.Errorf("the key has %d bytes and needs at least %d: create one with `openssl rand -hex 32`", len(file), minKeyBytes)
	}
	return &Key{secret: bytes.Clone(file)}, nil
}

// keyText returns a key file's text without byte-order marks. It is part of the archive's format: a binary key may begin
// like UTF-16, and a decoder that treated its invalid parts differently would lock the archive.
func keyText(file []byte) []byte {
	orders := map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian}
	if order := orders[string(file[:min(2, len(file))])]; order != nil {
		units := make([]uint16, len(file)/2)
		for i := range units {
			units[i] = order.Uint16(file[2*i:])
		}
		file = []byte(string(utf16.Decode(units)))
	}
	if !utf8.Valid(file) {
		return file
	}
	return bytes.ReplaceAll(file, []byte("\ufeff"), nil)
}

func (k *Key) derive(purpose string) []byte {
	key, _ := hkdf.Key(sha256.New, k.secret, nil, "trunkline archive "+purpose, sha256.Size) // it fails only for other lengths
	return key
}

// id distinguishes a wrong key from damage. It is zero without a key.
func (k *Key) id() uint64 {
	if k == nil {
		return 0
	}
	return binary.BigEndian.Uint64(k.derive("key ID"))
}

// cipher returns a different cipher for each object, so that random nonces cannot collide however large the archive gets.
func (k *Key) cipher(object string) cipher.AEAD {
	block, _ := aes.NewCipher(k.derive("object " + object)) // the length is valid
	gcm, _ := cipher.NewGCMWithRandomNonce(block)           // the block is AES
	return gcm
}

// seal appends data to dst, which holds the object so far.
func (k *Key) seal(dst []byte, object string, data []byte) []byte {
	if k == nil {
		return append(dst, data...)
	}
	return k.cipher(object).Seal(dst, nil, data, binary.BigEndian.AppendUint64(nil, uint64(len(dst))))
}

// open reverses seal for what was appended at an offset. Blocks do not name their keys, so it tries each. Callers have
// verified a checksum, so a failure is no accidental damage.
func (k *Key) open(object string, offset int64, sealed []byte) ([]byte, error) {
	if k == nil {
		return sealed, nil
	}
	for _, key := range k.all() {
		if data, err := key.cipher(object).Open(nil, nil, sealed, binary.BigEndian.AppendUint64(nil, uint64(offset))); err == nil {
			return data, nil
		}
	}
	return nil, fmt.Errorf("%w: the data at byte %d has a key that the key file lacks, or was tampered with", ErrKey, offset)
}

// find returns the key with the ID that a document carries.
func (k *Key) find(id uint64) (*Key, error) {
	switch {
	case k == nil && id == 0:
		return nil, nil
	case k == nil:
		return nil, fmt.Errorf("%w: the archive is encrypted, and no key file was given", ErrKey)
	case id == 0:
		return nil, fmt.Errorf("%w: the archive is not encrypted, and encryption can begin only with a new URL", ErrKey)
	}
	for _, key := range k.all() {
		if key.id() == id {
			key.hasRead.Store(true)
			return key, nil
		}
	}
	return nil, fmt.Errorf("%w: the archive is encrypted with another key", ErrKey)
}
