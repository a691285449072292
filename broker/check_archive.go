package broker

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/internal/archive"
)

// checkArchive examines the key and a local store. A store that is unusable now is only a warning, and a remote one is
// not contacted, because neither may delay a start.
func (c *checker) checkArchive() {
	if c.Archive.URL == "" {
		return
	}
	if path := c.Archive.KeyFile; c.readableSecret("archive.key_file", path) {
		file, _ := os.ReadFile(path) // it is readable
		if _, err := archive.ParseKey(file); err != nil {
			c.fail("archive.key_file", "%v", err)
		}
	}
	u, err := url.Parse(c.Archive.URL)
	if err != nil || u.Scheme != "file" || !filepath.IsAbs(u.Path) { // Validate reports the errors
		return
	}
	if rel, err := filepath.Rel(absPath(c.DataDir), u.Path); err == nil && filepath.IsLocal(rel) {
		c.warn("archive.url", "%s is inside data_dir, so it would be lost with the data and may fill its disk", u.Path)
	}
	dir := u.Path
	for errors.Is(unix.Access(dir, unix.F_OK), fs.ErrNotExist) {
		dir = filepath.Dir(dir)
	}
	if err := unix.Access(dir+"/.", unix.W_OK); err != nil {
		c.warn("archive.url", "cannot write to %s, so nothing will be archived: %v", dir, err)
	}
}
