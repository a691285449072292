package broker

import (
	"cmp"
	"errors"
	"net/url"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/protocol"
)

const (
	defaultArchiveRetention = 7 * 24 * time.Hour
	defaultArchiveBuffer    = 1 << 30
	defaultSite             = "primary"
	// maxArchiveInterval stays below the lag at which health reports that the archive is behind.
	minArchiveInterval, maxArchiveInterval = time.Second, 20 * time.Second
	// minArchiveLease leaves time for a cut after the leader of the metadata has changed.
	minArchiveLease = 5 * time.Second
)

// ArchiveConfig describes the continuous backup, and the place of this broker's site in it.
type ArchiveConfig struct {
	URL       string        `yaml:"url" doc:"file:///DIRECTORY or s3://BUCKET/PREFIX for the continuous backup; the same store on all brokers"`
	KeyFile   string        `yaml:"key_file" doc:"file with the key that encrypts the archive"`
	Retention time.Duration `yaml:"retention" doc:"how far back the archive can restore"`
	Interval  time.Duration `yaml:"interval" doc:"pause between the restorable moments of a busy cluster, from 1s to 20s; always 1s under a lease"`
	Site      string        `yaml:"site" doc:"name of this broker's site; the archive records which site is active"`
	Lease     time.Duration `yaml:"lease" doc:"stop serving after this long without the archive, so that two sites never serve at once; 0s: 30s while a standby exists"`
	NoLease   bool          `yaml:"no_lease" doc:"keep serving without the archive even if a standby exists, and accept that two sites may serve at once"`
	Standby   bool          `yaml:"standby" doc:"with an empty data directory, follow the archive instead of founding a cluster"`
	Buffer    Bytes         `yaml:"buffer" doc:"Raft log that this broker keeps on its disk while the archive is behind"`
	Exclude   string        `yaml:"exclude" doc:"topics, separated by commas, whose unavailable partitions never hold up the archive, even if that tears transactions"`

	AllowUnencrypted bool `yaml:"allow_unencrypted" doc:"without key_file, let whoever can read a remote store read all records and password hashes"`
}

// location omits the URL's parameters, because brokers may reach one bucket through different endpoints.
func (c ArchiveConfig) location() string {
	location, _, _ := strings.Cut(c.URL, "?")
	return strings.TrimRight(location, "/")
}

// leaseFollowsStandbys reports whether the broker takes a lease exactly while another site exists.
func (c ArchiveConfig) leaseFollowsStandbys() bool { return c.URL != "" && c.Lease == 0 && !c.NoLease }

func (c ArchiveConfig) excluded() []string {
	return strings.Fields(strings.ReplaceAll(c.Exclude, ",", " "))
}

const unencryptedAdvice = "a remote store requires it, because the archive holds all records, deleted values and password hashes. " +
	"For a new archive, create the file with `openssl rand -hex 32`, and keep a copy elsewhere. An archive that was begun without " +
	"a key cannot get one: set archive.allow_unencrypted: true until you have moved to a new archive.url (docs/disaster-recovery.md#encryption)"

// exposed reports whether the archive would be stored in clear by another service, and nothing confirms that.
func (c ArchiveConfig) exposed() bool {
	u, err := url.Parse(c.URL)
	return err == nil && u.Scheme != "file" && c.KeyFile == "" && !c.AllowUnencrypted
}

// RestoreConfig makes empty brokers a copy of an archived cluster. They only read that archive.
type RestoreConfig struct {
	URL     string `yaml:"url" doc:"archive to copy at the first start; it is only read"`
	At      string `yaml:"at" doc:"time to restore, such as 2026-05-04T12:30:00Z; default: the latest"`
	KeyFile string `yaml:"key_file" doc:"file with the key of that archive"`

	ReviveRevokedRights bool `yaml:"revive_revoked_rights" doc:"make the credentials and rights that were revoked after restore.at valid again"`
}

func (c Config) validateArchive() error {
	var errs []error
	check := func(ok bool, key, format string, args ...any) {
		if !ok {
			errs = append(errs, keyErrorf(key, format, args...))
		}
	}
	a, r := c.Archive, c.Restore
	if a.URL != "" {
		_, err := objectstore.Open(a.URL)
		check(err == nil, "archive.url", "%v", err)
		check(err != nil || !a.exposed(), "archive.key_file", unencryptedAdvice)
		check(a.Buffer >= 0, "archive.buffer", "must not be negative")
		check(a.Interval >= minArchiveInterval && a.Interval <= maxArchiveInterval, "archive.interval", "must be from %v to %v",
			minArchiveInterval, maxArchiveInterval)
		check(a.Retention > 0, "archive.retention", "must be above 0")
		check(protocol.ValidName(a.Site) && a.Site[0] != '.', "archive.site", "%q is not a valid name (use letters, digits, '_' and '-')", a.Site)
	}
	if r.URL != "" {
		_, err := objectstore.Open(r.URL)
		check(err == nil, "restore.url", "%v", err)
	}
	check(a.URL != "" || !a.Standby && a.Lease == 0, "archive.url", "archive.standby and archive.lease require it")
	check(a.Lease == 0 || a.Lease >= minArchiveLease, "archive.lease", "%v is below %v", a.Lease, minArchiveLease)
	check(a.Lease == 0 || !a.NoLease, "archive.no_lease", "conflicts with archive.lease")
	check(r.URL != "" || r.At == "", "restore.url", "restore.at requires it")
	check(r.At != "" || !r.ReviveRevokedRights, "restore.at", "restore.revive_revoked_rights requires it")
	return errors.Join(append(errs, c.validateRestore())...)
}

// openArchive returns the archive of archive.url, without contacting its store.
func (c Config) openArchive() (*archive.Archive, error) {
	return c.archiveAt("archive", c.Archive.URL, c.Archive.KeyFile)
}

// archiveAt opens the archive that a section of the configuration names.
func (c Config) archiveAt(section, location, keyFile string) (*archive.Archive, error) {
	store, err := objectstore.Open(location)
	if err != nil {
		return nil, keyErrorf(section+".url", "%v", err)
	}
	if c.machine.Store != nil {
		store = c.machine.Store(location)
	}
	var key *archive.Key
	if keyFile != "" {
		file, readErr := c.machine.FS.ReadAll(keyFile)
		if key, err = archive.ParseKey(file); err != nil {
			return nil, keyErrorf(section+".key_file", "%v", cmp.Or(readErr, err))
		}
	}
	return archive.New(store, key), nil
}
