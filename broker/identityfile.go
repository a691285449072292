package broker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"regexp"
)

// The identity is stored twice, so that damage to one file does not cost the broker. The copy lies beside the votes that it vouches
// for, and is removed with them.
const (
	identityFile = "identity.json"
	identityCopy = "raft/identity.json"
)

// checksumField finds the checksum in an identity file. The checksum covers the text with that value left empty, so that it also holds
// for fields that this release does not know. Earlier releases drop it when they write the file, and then nothing is checked.
var checksumField = regexp.MustCompile(`"checksum": "[^"]*"`)

func withChecksum(text []byte) []byte {
	blank := checksumField.ReplaceAllLiteral(text, []byte(`"checksum": ""`))
	return checksumField.ReplaceAllLiteral(blank, fmt.Appendf(nil, `"checksum": "%08x"`, crc32.ChecksumIEEE(blank)))
}

func readIdentity(path string) (id identity, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return id, err
	}
	if err := json.Unmarshal(text, &id); err != nil {
		return id, err
	}
	if !bytes.Equal(text, withChecksum(text)) {
		return id, errors.New("its checksum is wrong")
	}
	return id, nil
}

// readIdentity reads the identity from its file, or from the copy if the file is missing or damaged. The error is that of the file.
func (d *dataDir) readIdentity() error {
	id, err := readIdentity(d.file(identityFile))
	if err != nil && !errors.Is(err, os.ErrPermission) {
		if copied, copyErr := readIdentity(d.file(identityCopy)); copyErr == nil {
			id, d.restored, err = copied, err, nil
		}
	}
	d.id = id
	return err
}

// writeIdentity durably replaces those of the two files that do not hold the identity. The copy is written once there is a directory for it.
func (d *dataDir) writeIdentity() error {
	text, err := json.MarshalIndent(struct {
		identity
		Checksum string `json:"checksum"`
	}{identity: d.id}, "", "  ")
	if err != nil {
		return fmt.Errorf("identity: %w", err)
	}
	text = withChecksum(append(text, '\n'))
	for _, name := range []string{identityFile, identityCopy} {
		if old, _ := os.ReadFile(d.file(name)); bytes.Equal(old, text) {
			continue
		}
		if err := writeFileDurably(d.file(name), text); err != nil && (name == identityFile || !errors.Is(err, os.ErrNotExist)) {
			return err
		}
	}
	return nil
}
