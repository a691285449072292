package pki

import (
	"crypto/hkdf"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
)

// Resumable returns server with session tickets for as long as the broker's key is an RSA key. Its signature nearly doubles what a
// connection costs a broker, and a resumed session needs none. With an elliptic curve a ticket costs as much as it saves.
func (s *Source) Resumable(server *tls.Config) *tls.Config { return withTickets(server, s.inUse) }

func withTickets(server *tls.Config, inUse func() *loaded) *tls.Config {
	resumable := server.Clone()
	resumable.SessionTicketsDisabled = true
	resumable.GetConfigForClient = func(hello *tls.ClientHelloInfo) (c *tls.Config, err error) {
		if server.GetConfigForClient != nil {
			if c, err = server.GetConfigForClient(hello); err != nil {
				return nil, err
			}
		}
		keys := inUse().ticketKeys
		switch {
		case c == nil && keys == nil:
			return nil, nil //nolint:nilnil // TLS takes it for "the same"
		case c == nil:
			c = server
		}
		c = c.Clone()
		if c.SessionTicketsDisabled = keys == nil; keys != nil {
			c.SetSessionTicketKeys(keys)
			c.WrapSession = shortTickets(c)
		}
		return c, nil
	}
	return resumable
}

// maxTicket is half of what QUIC takes of a handshake at once. A ticket holds the client's chain twice or more often, and one that exceeds the whole
// ends the connection that it is sent on, or each that it is shown for.
const maxTicket = 8 << 10

// shortTickets seals tickets as c would. TLS must send one: in place of one that is too long it gets one that resumes nothing.
func shortTickets(c *tls.Config) func(tls.ConnectionState, *tls.SessionState) ([]byte, error) {
	return func(conn tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
		ticket, err := c.EncryptTicket(conn, session)
		if len(ticket) > maxTicket {
			return []byte{0}, nil
		}
		return ticket, err
	}
}

// ticketKeys returns what seals the session tickets of a certificate, nil if it has none. It is derived from the private key: so tickets outlive
// a restart and end with the certificate, and only who could pass for the broker anyway can read or forge one.
func ticketKeys(cert *tls.Certificate) ([][32]byte, error) {
	private, ok := cert.PrivateKey.(*rsa.PrivateKey)
	if !ok {
		return nil, nil
	}
	key, err := hkdf.Key(sha256.New, x509.MarshalPKCS1PrivateKey(private), cert.Leaf.Raw, "trunkline session tickets", 32)
	if err != nil {
		return nil, fmt.Errorf("pki: key for session tickets: %w", err)
	}
	return [][32]byte{[32]byte(key)}, nil
}
