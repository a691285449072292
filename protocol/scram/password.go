package scram

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// PasswordIterations is the iteration count of new passwords. It is the highest that Kafka allows, and it also bounds
// the work that a stored hash can ask of a broker.
const PasswordIterations = 16384

// PasswordHash is what the cluster stores for a password.
type PasswordHash struct {
	Iterations int
	Salt       []byte
	Keys       []byte // in the form that [Keys] returns
}

// HashPassword hashes a password with a random salt.
func HashPassword(password string) (h PasswordHash, err error) {
	h = PasswordHash{Iterations: PasswordIterations, Salt: make([]byte, sha256.Size)}
	_, _ = rand.Read(h.Salt) // never fails: crypto/rand
	h.Keys, err = derive(password, h.Salt, h.Iterations, crypto.SHA256, crypto.SHA512)
	return h, err
}

// HashPasswordLikeTokens hashes a password with the salt of an identity's tokens, so that SCRAM works with all of them.
func HashPasswordLikeTokens(identity, password string) (PasswordHash, error) {
	keys, err := Keys(identity, []byte(password))
	return PasswordHash{Iterations, Salt(identity), keys}, err
}

// Matches reports whether h is the hash of a password. It takes milliseconds.
func (h PasswordHash) Matches(password string) bool {
	keys, err := derive(password, h.Salt, h.Iterations, crypto.SHA256)
	// HMAC pads its key with NUL bytes, so trailing ones would otherwise make no difference.
	return err == nil && len(h.Keys) == KeysBytes && hmac.Equal(keys, h.Keys[:len(keys)]) && !strings.Contains(password, "\x00")
}

// String returns the hash as scram:ITERATIONS:SALT:KEYS, with the last two in base64.
func (h PasswordHash) String() string {
	return fmt.Sprintf("scram:%d:%s:%s", h.Iterations, base64.StdEncoding.EncodeToString(h.Salt), base64.StdEncoding.EncodeToString(h.Keys))
}

// ParsePasswordHash undoes [PasswordHash.String]. Its error does not quote the text, which may be a password.
func ParsePasswordHash(text string) (PasswordHash, error) {
	var h PasswordHash
	if parts := strings.SplitN(text, ":", 4); len(parts) == 4 { // The comparison with the text finds all errors.
		h.Iterations, _ = strconv.Atoi(parts[1])
		h.Salt, _ = base64.StdEncoding.DecodeString(parts[2])
		h.Keys, _ = base64.StdEncoding.DecodeString(parts[3])
	}
	if h.Iterations < Iterations || h.Iterations > PasswordIterations || len(h.Salt) != sha256.Size || len(h.Keys) != KeysBytes || h.String() != text {
		return PasswordHash{}, errors.New("the password hash must have the form scram:ITERATIONS:SALT:KEYS, with 4096 to 16384 iterations")
	}
	return h, nil
}
