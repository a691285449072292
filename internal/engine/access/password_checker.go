package access

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"runtime"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/scram"
)

// maxWaitingLogins bounds the logins of one tenant that wait for a hash. Further ones get an error that clients retry.
const maxWaitingLogins = 256

// passwordChecker keeps the cost of slow hashes away from other tenants. Hashes take at most a quarter of the processors,
// or one. A tenant has at most one login in the queue for those, so tenants take turns however many logins each has.
type passwordChecker struct {
	matches    func(hash scram.PasswordHash, password string) bool
	processors chan struct{}

	mu       sync.Mutex
	tenants  map[string]*loginQueue      // only those with waiting logins
	verified map[string]verifiedPassword // by identity; at most MaxIdentities
}

type loginQueue struct {
	turn    chan struct{}
	waiting int
}

// verifiedPassword decides all further logins with the same stored hash by a fast one, which never leaves the memory.
type verifiedPassword struct{ stored, fast []byte }

func newPasswordChecker() *passwordChecker {
	return &passwordChecker{
		matches: scram.PasswordHash.Matches, processors: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/4)),
		tenants: map[string]*loginQueue{}, verified: map[string]verifiedPassword{},
	}
}

// check reports whether a password matches the stored hash of a user.
func (c *passwordChecker) check(ctx context.Context, tenant, user string, stored []byte, password string) (bool, error) {
	shown := verifiedPassword{stored, fastHash(stored, password)}
	if right, known := c.recall(user, shown); known {
		return right, nil
	}
	q, admitted := c.join(tenant)
	defer c.leave(tenant, q)
	if !admitted || !acquire(ctx, q.turn) {
		return false, errLoginsWait()
	}
	defer func() { <-q.turn }()
	if right, known := c.recall(user, shown); known { // An earlier login in the queue may have had the same user.
		return right, nil
	}
	if !acquire(ctx, c.processors) {
		return false, errLoginsWait()
	}
	defer func() { <-c.processors }()
	runtime.Gosched() // A chain of hashes that hand over to each other must not keep other goroutines from running.
	hash, err := scram.ParsePasswordHash(string(stored))
	right := err == nil && c.matches(hash, password)
	if right {
		c.remember(user, shown)
	}
	return right, nil
}

func fastHash(stored []byte, password string) []byte {
	mac := hmac.New(sha256.New, stored)
	mac.Write([]byte(password))
	return mac.Sum(nil)
}

func errLoginsWait() error {
	return protocol.Errorf(protocol.CodeUnavailable, "too many logins are waiting for the check of their passwords")
}

func acquire(ctx context.Context, semaphore chan<- struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (c *passwordChecker) join(tenant string) (_ *loginQueue, admitted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	q := c.tenants[tenant]
	if q == nil {
		q = &loginQueue{turn: make(chan struct{}, 1)}
		c.tenants[tenant] = q
	}
	q.waiting++
	return q, q.waiting <= maxWaitingLogins
}

func (c *passwordChecker) leave(tenant string, q *loginQueue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q.waiting--; q.waiting == 0 {
		delete(c.tenants, tenant)
	}
}

func (c *passwordChecker) recall(user string, shown verifiedPassword) (right, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := c.verified[user]
	return hmac.Equal(v.fast, shown.fast), bytes.Equal(v.stored, shown.stored)
}

func (c *passwordChecker) remember(user string, v verifiedPassword) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for other := range c.verified {
		if len(c.verified) < MaxIdentities {
			break
		}
		delete(c.verified, other)
	}
	c.verified[user] = v
}
