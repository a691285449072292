// Package scram derives and checks the keys with which Kafka clients prove that they have a token, by SCRAM-SHA-256 or
// SCRAM-SHA-512 (RFC 5802 and RFC 7677). The user name is the identity, and the password is the token.
//
// The salt follows from the identity's name, and the number of iterations is fixed. A server sends both before it knows
// which token the client has, so this lets all tokens of an identity work at once, and makes the answer for an unknown
// identity the same as for a known one. A random salt would protect nothing more, because the cluster also stores the
// token's plain SHA-256 hash.
//
// A password that a person has chosen is stored only as such keys, with a salt of its own; see [PasswordHash].
package scram

import (
	"crypto"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"fmt"
)

// Iterations is the iteration count of tokens. It is Kafka's default.
const Iterations = 4096

// KeysBytes is the length of the result of [Keys].
const KeysBytes = 2*sha256.Size + 2*sha512.Size

// Salt returns the salt of all tokens of an identity.
func Salt(identity string) []byte {
	sum := sha256.Sum256([]byte("trunkline scram " + identity))
	return sum[:]
}

// Keys returns what the cluster stores for a token: StoredKey and ServerKey for SHA-256, and then both for SHA-512.
func Keys(identity string, token []byte) ([]byte, error) {
	return derive(string(token), Salt(identity), Iterations, crypto.SHA256, crypto.SHA512)
}

func derive(secret string, salt []byte, iterations int, hashes ...crypto.Hash) ([]byte, error) {
	keys := make([]byte, 0, KeysBytes)
	for _, h := range hashes {
		salted, err := pbkdf2.Key(h.New, secret, salt, iterations, h.Size())
		if err != nil {
			return nil, fmt.Errorf("derive SCRAM keys: %w", err)
		}
		keys = appendKeys(keys, h, salted)
	}
	return keys, nil
}

func appendKeys(keys []byte, h crypto.Hash, salted []byte) []byte {
	keys = append(keys, digest(h, sign(h, salted, "Client Key"))...)
	return append(keys, sign(h, salted, "Server Key")...)
}

// keysFor returns the keys of one mechanism, or nil. The length of keys shows which mechanisms they serve.
func keysFor(h crypto.Hash, keys []byte) []byte {
	switch {
	case h != crypto.SHA256 && h != crypto.SHA512, len(keys) != KeysBytes && len(keys) != 2*h.Size():
		return nil
	case h == crypto.SHA256:
		return keys[:2*sha256.Size]
	}
	return keys[len(keys)-2*sha512.Size:]
}

// Proof is what a client has shown at the end of an exchange.
type Proof struct {
	Identity    string
	Hash        crypto.Hash // SHA-256 or SHA-512
	AuthMessage string      // the messages of the exchange, which must contain a fresh nonce of the server
	ClientProof []byte

	// ServerSignature is set by a successful Verify. It proves to the client that the server has the keys.
	ServerSignature []byte
}

// Verify reports whether the client has the token from which keys were derived.
func (p *Proof) Verify(keys []byte) bool {
	if keys = keysFor(p.Hash, keys); keys == nil || len(p.ClientProof) != p.Hash.Size() {
		return false
	}
	n := p.Hash.Size()
	storedKey, serverKey := keys[:n], keys[n:2*n]
	clientKey := sign(p.Hash, storedKey, p.AuthMessage)
	subtle.XORBytes(clientKey, clientKey, p.ClientProof)
	if !hmac.Equal(digest(p.Hash, clientKey), storedKey) {
		return false
	}
	p.ServerSignature = sign(p.Hash, serverKey, p.AuthMessage)
	return true
}

func sign(h crypto.Hash, key []byte, text string) []byte {
	mac := hmac.New(h.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

func digest(h crypto.Hash, b []byte) []byte {
	d := h.New()
	d.Write(b)
	return d.Sum(nil)
}
