package broker

import (
	"errors"
	"io/fs"
	"net/url"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/textfile"
)

// noteRevocationUpgrade names what changes for the operator of a cluster with access control from an earlier release.
func (c *checker) noteRevocationUpgrade() {
	if !c.identity.AccessOn || c.identity.Level >= meta.LevelRelease05 {
		return
	}
	if len(c.identity.Peers) > 1 {
		c.note("auth.access_control", "from this release on, a broker that restarts while the metadata has no leader admits only "+
			"auth.tokens_file and context.json in a broker's data directory: use those to inspect or recover such a cluster")
	}
	if c.Archive.URL != "" {
		c.note("archive.url", "from this release on, restores and recoveries keep later revocations, so replaced passwords and tokens "+
			"must be set again: --revive-revoked-rights brings the old ones back")
	}
}

// checkArchive examines the key and a local store. A store that is unusable now is only a warning, and a remote one is
// not contacted, because neither may delay a start.
func (c *checker) checkArchive() {
	c.noteRevocationUpgrade()
	if c.Archive.URL == "" {
		return
	}
	if c.identity.Registered() && c.identity.Level < meta.LevelRelease05 {
		c.note("archive.url", "from this release on, a cluster whose archive has vanished writes no new one and gets no lease until you run "+
			"`trunkline archive recreate`. After all brokers have restarted at once, the first cut and the lease take 3 s longer")
	}
	if path := c.Archive.KeyFile; c.readableSecret("archive.key_file", path) {
		file, _ := textfile.ReadRaw(path) // it is readable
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
