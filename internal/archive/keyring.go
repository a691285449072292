package archive

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
)

// keysDir has an empty object for each key that has been used while the brokers had several.
const keysDir = "keys/"

var (
	keyListLine = regexp.MustCompile(`^(write|read)(-base64)?:(.*)$`)
	keyList     = regexp.MustCompile(`(?m)^\s*(write|read)(-base64)?:`)
)

// ParseKey returns the keys in the contents of a file. That is either one key, or a list with the lines "write: KEY" once
// and "read: KEY" any number of times. A binary key follows "write-base64:" or "read-base64:" instead.
func ParseKey(file []byte) (*Key, error) {
	text := keyText(file)
	if !keyList.Match(text) {
		return parseOneKey(file)
	}
	var writing, reading []*Key
	for i, line := range bytes.Split(text, []byte("\n")) {
		if line = bytes.TrimSpace(line); len(line) == 0 || line[0] == '#' {
			continue
		}
		switch key, writes, err := parseKeyLine(line); {
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		case writes:
			writing = append(writing, key)
		default:
			reading = append(reading, key)
		}
	}
	if len(writing) != 1 {
		return nil, fmt.Errorf(`exactly one line must begin with "write:", but %d do`, len(writing))
	}
	writing[0].others = reading
	return writing[0], nil
}

func parseKeyLine(line []byte) (_ *Key, writes bool, err error) {
	match := keyListLine.FindSubmatch(line)
	if match == nil {
		return nil, false, errors.New(`it must begin with "write:" or "read:"`)
	}
	secret := bytes.TrimSpace(match[3])
	if len(match[2]) > 0 {
		if secret, err = base64.StdEncoding.AppendDecode(nil, secret); err != nil {
			return nil, false, err
		}
	}
	key, err := parseOneKey(secret)
	return key, string(match[1]) == "write", err
}

// all returns the keys that can read, beginning with the one that writes. Without a key, that is nil.
func (k *Key) all() []*Key {
	if k == nil {
		return []*Key{nil}
	}
	return append([]*Key{k}, k.others...)
}

// KeyID identifies the key that writes, without revealing it. It is zero without a key.
func (a *Archive) KeyID() uint64 { return a.key.id() }

// OtherKeyIDs identifies the keys that only read.
func (a *Archive) OtherKeyIDs() (ids []uint64) {
	for _, k := range a.key.all()[1:] {
		ids = append(ids, k.id())
	}
	return ids
}

func (k *Key) markerName() string { return fmt.Sprintf("%s%016x", keysDir, k.id()) }

// RecordKeys notes that the archive needs the key that writes, and those that have read a document. A broker calls it before
// its first upload. A single key needs no note, because a broker without it cannot read the latest cut.
func (a *Archive) RecordKeys(ctx context.Context) error {
	keys := a.key.all()
	if len(keys) == 1 {
		return nil
	}
	for _, k := range keys {
		if k != a.key && !k.hasRead.Load() {
			continue
		}
		if err := a.put(ctx, k.markerName(), nil); err != nil {
			return err
		}
	}
	return nil
}

// checkKeys refuses a key file that lacks an earlier key. New snapshots keep referring to old objects, so the backup would
// otherwise seem to work until it is restored.
func (a *Archive) checkKeys(ctx context.Context) error {
	if a.key == nil {
		return nil
	}
	needed, err := a.ListDocuments(ctx, keysDir)
	if err != nil {
		return err
	}
	for _, name := range needed {
		if !slices.ContainsFunc(a.key.all(), func(k *Key) bool { return k.markerName() == name }) {
			return fmt.Errorf(`%w: a part of the archive has a key (ID %s) that archive.key_file lacks: add it in a line "read: KEY", `+
				"or begin a new archive under another archive.url", ErrKey, path.Base(name))
		}
	}
	return a.RecordKeys(ctx)
}
