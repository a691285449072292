package client

import (
	"crypto/tls"
	"log/slog"
	"time"
)

// Option configures a Client.
type Option func(*config)

type config struct {
	caFiles    []string
	certFile   string
	keyFile    string
	tls        *tls.Config
	token      []byte
	tokenFile  string
	tokenFunc  TokenFunc
	name       string
	hooks      []Hook
	log        *slog.Logger
	warm       int
	warmSet    bool
	serverName string

	requestTimeout time.Duration
	replyTopic     string
}

// WithCA trusts the certificates of a PEM file, in place of the system's. May be given several times. The files are read for each connection:
// a program that runs on follows a changed CA.
func WithCA(pemFile string) Option {
	return func(c *config) { c.caFiles = append(c.caFiles, pemFile) }
}

// WithClientCertificate presents a certificate, for clusters that ask for one (tls.client_ca): PEM files, which may be the same one and are
// read for each connection, so that a renewed certificate needs no new client. Connect fails if they cannot be read; later the client goes on
// with what it read last, and logs a warning.
func WithClientCertificate(certFile, keyFile string) Option {
	return func(c *config) { c.certFile, c.keyFile = certFile, keyFile }
}

// WithTLSConfig sets the TLS configuration; it is cloned. WithCA, WithClientCertificate and WithServerName change the clone.
// Sessions are then resumed only if it has a ClientSessionCache.
func WithTLSConfig(t *tls.Config) Option { return func(c *config) { c.tls = t } }

// WithServerName is the name expected in every broker's certificate, in place of the host dialled.
func WithServerName(name string) Option { return func(c *config) { c.serverName = name } }

// WithToken sets the credential for clusters that ask for one.
func WithToken(token []byte) Option {
	return func(c *config) { c.token, c.tokenFile, c.tokenFunc = token, "", nil }
}

// WithTokenFile is WithToken for a token that is replaced while the program runs: the file is read for each connection. White space
// around the token does not count.
func WithTokenFile(file string) Option {
	return func(c *config) { c.token, c.tokenFile, c.tokenFunc = nil, file, nil }
}

// WithName names the client in the brokers' logs. Default: the program's name.
func WithName(name string) Option { return func(c *config) { c.name = name } }

// WithHooks adds observers, see the Hook interfaces.
func WithHooks(hooks ...Hook) Option {
	return func(c *config) { c.hooks = append(c.hooks, hooks...) }
}

// WithLogger sets where the client logs. Default: nowhere, except that stalls (see WithMaxUnacked) go to slog.Default unless there is a HookStall.
func WithLogger(l *slog.Logger) Option { return func(c *config) { c.log = l } }

// WithWarmConnections sets to how many brokers the client stays connected even if it does not need them
// now, so that it hears of leader changes and reaches leaders without a detour: at least 2. By default it is one, and a second one while
// there is a producer or consumer. Any broker passes on what is for another one; consumers, and who has much to send, are connected to
// their leaders by themselves.
func WithWarmConnections(n int) Option { return func(c *config) { c.warm, c.warmSet = n, true } }

// WithRequestTimeout bounds each request of Admin, and those that open producers, subscriptions and readers: for contexts without a deadline. It
// does not bound Publish (see WithDeliveryTimeout) and Receive. Default 0: they wait until their context ends.
func WithRequestTimeout(d time.Duration) Option { return func(c *config) { c.requestTimeout = d } }

// WithReplyTopic sets where this client gets the replies to its requests, see Client.Request. Default DefaultReplyTopic.
func WithReplyTopic(name string) Option { return func(c *config) { c.replyTopic = name } }
