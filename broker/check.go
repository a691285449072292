package broker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/membership"
)

// ErrPermanent is wrapped by the errors of [Check], [Open] and [Broker.Run] that a restart would meet again, unless they
// wrap a [KeyError], [ErrDecommissioned] or [ErrOutdated], which mean the same.
var ErrPermanent = membership.ErrPermanent

// udpBufferBytes is the size that QUIC requests for each socket buffer.
const udpBufferBytes = 7 << 20

// Check is [Load], but also examines the files, certificates, addresses and limits of this machine. It changes nothing
// and contacts no broker, so the broker may be running.
//
// The error lists all reasons why the broker could not work. The warnings do not prevent a start, and [Open] logs
// the important ones if it is given the returned configuration.
func Check(ctx context.Context, path string, environ []string, flags map[string]string) (_ Config, warnings []KeyError, _ error) {
	cfg, err := readConfig(path, environ, flags)
	if err != nil && !errors.As(err, new(*KeyError)) { // the other keys are unknown, so their defaults must not be judged
		return cfg, nil, membership.Permanent(err)
	}
	c := checker{Config: cfg, root: os.DirFS("/"), lookup: net.DefaultResolver.LookupNetIP}
	err = errors.Join(err, c.run(ctx))
	return c.Config, slices.Concat(c.warnings, c.notes), err
}

func (b *Broker) logWarnings(warnings []KeyError) {
	for _, w := range warnings {
		b.log.Warn("the configuration needs attention", "key", w.Key, "reason", w.Reason)
	}
}

// checker collects the problems of a configuration, which may be invalid.
type checker struct {
	Config
	root   fs.FS // for the kernel's settings
	lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	identity datadir.Identity // zero before the first start
	errs     []error
	notes    []KeyError // further warnings, which Open finds by itself or which would only clutter the log
}

func (c *checker) run(ctx context.Context) error {
	invalid := c.Validate()
	for _, e := range c.ignoredKeys() {
		c.note(e.Key, "this key has no effect: %s", e.Reason)
	}
	c.checkDataDir()
	c.noteOlderData()
	c.checkMove()
	c.checkCertificates()
	c.checkCredentials()
	c.noteTokenUpgrade()
	c.checkArchive()
	c.checkAddresses(ctx)
	c.checkOwnership()
	c.checkUDPBuffers()
	if invalid == nil { // budgets need valid limits
		c.notes = append(c.notes, newBudgets(&c.Config, memoryLimit()).loweredLimits(&c.Config)...)
	}
	return errors.Join(invalid, errors.Join(c.errs...))
}

func (c *checker) fail(key, format string, args ...any) {
	c.errs = append(c.errs, keyErrorf(key, format, args...))
}

func (c *checker) warn(key, format string, args ...any) {
	c.warnings = append(c.warnings, KeyError{Key: key, Reason: fmt.Sprintf(format, args...)})
}

func (c *checker) note(key, format string, args ...any) {
	c.notes = append(c.notes, KeyError{Key: key, Reason: fmt.Sprintf(format, args...)})
}

func (c *checker) checkUDPBuffers() {
	if !slices.ContainsFunc(c.listeners(), func(l *listener) bool { return l.usesQUIC() && !loopback(l.Listen) }) {
		return
	}
	for _, name := range []string{"rmem_max", "wmem_max"} {
		text, _ := fs.ReadFile(c.root, "proc/sys/net/core/"+name) // a container may not see it
		if size, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && size < udpBufferBytes {
			c.warn("listen", "net.core.%s is %d, so QUIC will lose packets under load: run `sysctl -w net.core.%[1]s=7500000` on the host", name, size)
		}
	}
}
