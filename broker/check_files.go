package broker

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/broker/internal/auth/oidc"
	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/textfile"
)

// failOn records the error of a system call. Only an error that describes the set-up, not a fault, prevents restarts.
func (c *checker) failOn(key string, err error) {
	errno, _ := errors.AsType[syscall.Errno](err)
	switch errno {
	case syscall.EACCES, syscall.EPERM:
		c.fail(key, "%v for user ID %d", err, os.Geteuid())
	case syscall.EROFS:
		c.fail(key, "%v: under systemd, add the directory to ReadWritePaths=", err)
	case 0, syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.ELOOP, syscall.ENAMETOOLONG:
		c.fail(key, "%v", err)
	default:
		c.errs = append(c.errs, fmt.Errorf("%s: %w", key, err))
	}
}

func (c *checker) checkDataDir() {
	dir := absPath(c.DataDir)
	writable := func() error { return unix.Faccessat(unix.AT_FDCWD, dir+"/.", unix.W_OK|unix.X_OK, unix.AT_EACCESS) }
	for errors.Is(writable(), os.ErrNotExist) && dir != filepath.Dir(dir) { // the broker creates what is missing
		dir = filepath.Dir(dir)
	}
	if err := writable(); err != nil {
		c.failOn("data_dir", fmt.Errorf("cannot write to %s: %w", dir, err))
		return
	}
	c.errs = append(c.errs, c.newDisk(dir).CheckStart())
	var err error
	if c.identity, err = datadir.Inspect(c.dataDirConfig()); err != nil {
		if datadir.InUse(c.dataDirConfig()) {
			err = fmt.Errorf("%w (it is in use by another broker process)", err)
		}
		c.failOn("data_dir", err)
		return
	}
	c.checkExposure()
}

// readable reports whether a file is configured and can be examined. A pipe cannot, because it can be read only once.
func (c *checker) readable(key, path string) bool {
	if info, err := os.Stat(path); path == "" || err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		return false
	}
	_, err := textfile.ReadRaw(absPath(path))
	if err != nil {
		c.failOn(key, err)
	}
	return err == nil
}

func (c *checker) readableSecret(key, path string) bool {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o004 != 0 {
		c.note(key, "the mode of %s lets every user read it: use 0640 or 0600", path)
	}
	return c.readable(key, path)
}

// usableCA reports whether a file of CAs is configured and valid.
func (c *checker) usableCA(key, path string) bool {
	if !c.readable(key, path) {
		return false
	}
	_, err := pki.NewClients(c.machine.FS, path, nil)
	if err != nil {
		c.failOn(key, err)
	}
	return err == nil
}

// examine checks as much of a certificate as its files allow.
func (c *checker) examine(section string, cfg pki.SourceConfig) (found pki.Problems) {
	if !c.readableSecret(section+".key", cfg.Key) {
		cfg.Key = ""
	}
	if !c.readable(section+".cert", cfg.Cert) {
		return found
	}
	if found = pki.Examine(cfg); found.Unusable != nil {
		c.failOn(section+".cert", found.Unusable)
	}
	for _, err := range found.ForClients {
		c.note(section+".cert", "%v", err)
	}
	return found
}

func (c *checker) checkCertificates() {
	t := c.TLS
	self, _ := c.Self()
	own := pki.SourceConfig{Files: pki.Files{Cert: t.Cert, Key: t.Key}, Broker: c.Broker, PeerHost: hostName(self.Raft)}
	if c.usableCA("tls.ca", t.CA) {
		own.CA = t.CA
	}
	var cas []string
	allUsable := own.CA == t.CA
	for _, l := range c.listeners() {
		if ca := l.TLS.ClientCA; ca != "" && ca != t.CA && !slices.Contains(cas, ca) {
			cas, allUsable = append(cas, ca), c.usableCA(l.tlsKey+".client_ca", ca) && allUsable
		}
		if host := hostName(l.advertised); l.TLS.Cert != "" {
			c.examine(l.tlsKey, pki.SourceConfig{Files: pki.Files{Cert: l.TLS.Cert, Key: l.TLS.Key}, ClientHosts: []string{host}})
		} else if !l.Plaintext {
			own.ClientHosts = append(own.ClientHosts, host)
		}
	}
	c.noteCertificateUpgrade()
	c.noteBrokerIssuer(cas)
	if own.CA != "" {
		cas = append(cas, own.CA)
	}
	if c.readable("tls.crl", t.CRL) && allUsable {
		own.Revoked = c.checkRevocations(cas)
	}
	for _, err := range c.examine("tls", own).ForBrokers {
		if len(c.peers()) > 0 || len(c.Seeds) > 0 && !c.identity.Registered() {
			c.fail("tls.cert", "other brokers would refuse %s: %v", t.Cert, err)
		} else {
			c.note("tls.cert", "no broker can join this one: %v", err)
		}
	}
}

func (c *checker) checkCredentials() {
	a := c.Auth
	if c.readableSecret("auth.tokens_file", a.TokensFile) {
		if f, err := access.OpenTokenFile(a.TokensFile, textfile.ReadRaw); err != nil {
			c.fail("auth.tokens_file", "%s", strings.TrimPrefix(err.Error(), "auth.tokens_file: "))
		} else if f.HasShortToken() {
			c.warn("auth.tokens_file", "%s has a token that is short enough to be guessed: replace it with one of at least 16 bytes", a.TokensFile)
		}
	}
	if a.OIDCIssuer != "" {
		c.usableCA("auth.oidc_ca", a.OIDCCA)
		c.readableSecret("auth.oidc_client_secret_file", a.OIDCClientSecretFile)
		if _, err := oidc.New(oidc.Config{Issuer: a.OIDCIssuer, Audience: a.OIDCAudience}); err != nil {
			c.fail("auth.oidc_issuer", "%v", err)
		}
	}
	// The broker reads these files at each use, so they may appear later.
	for _, f := range [][2]string{{"alarms.context", c.Alarms.Context}, {"alarms.webhook_header_file", c.Alarms.WebhookHeaderFile}} {
		if err := unix.Access(f[1], unix.R_OK); f[1] != "" && err != nil {
			c.warn(f[0], "cannot read %s: %v", absPath(f[1]), err)
		}
	}
}
