package oidc

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// cacheFile is the content of Config.Cache. The file holds public keys only, and may be deleted at any time.
type cacheFile struct {
	Issuer string            `json:"issuer"`
	Keys   []json.RawMessage `json:"keys"`
}

// readCache returns the keys that were saved for an issuer. Keys of another issuer must not count, so it returns none of those.
func readCache(fsys storefs.FS, path, issuer string) (keys, error) {
	text, err := fsys.ReadAll(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var file cacheFile
	if err == nil {
		err = json.Unmarshal(text, &file)
	}
	if err != nil || file.Issuer != issuer {
		return nil, err
	}
	return parseKeys(file.Keys), nil
}

func writeCache(fsys storefs.FS, path, issuer string, set keys) error {
	file := cacheFile{Issuer: issuer}
	for _, id := range slices.Sorted(maps.Keys(set)) {
		text, err := set[id].MarshalJSON()
		if err != nil {
			return err
		}
		file.Keys = append(file.Keys, text)
	}
	text, err := json.Marshal(file)
	if err != nil {
		return err
	}
	return storefs.ReplaceFile(fsys, path, text, 0o600)
}
