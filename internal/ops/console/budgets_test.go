package console

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
)

func TestBusyClientsOfOneAccountKeepNobodyOut(t *testing.T) {
	c := open(t, Config{}).c
	c.standalone.Clients[0].SetLimit(2)
	c.standalone.Identify = func(_ context.Context, token string) (budget.Owner, bool) {
		return budget.Owner{Account: token[:4], Operator: token == "root"}, true
	}
	for range maxLogins { // Somebody keeps trying wrong tokens.
		c.pool.logins <- struct{}{}
	}
	use := func(token string) *pooledClient {
		s, err := c.pool.acquire(t.Context(), &c.standalone, token)
		require.NoError(t, err)
		t.Cleanup(func() { c.pool.release(s) })
		return s
	}
	first, second := use("acme1"), use("acme2")
	_, err := c.pool.acquire(t.Context(), &c.standalone, "acme3")
	require.ErrorContains(t, err, "console_clients")
	use("bolt")
	<-second.refused
	require.Equal(t, errDisplaced, second.refusal)
	use("root")
	require.NoError(t, first.lease.Err())
}

func TestRequestsAreChargedToTheirAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Console{}
		c.standalone.Memory = budget.NewPool("http_requests", "bytes", 3<<20)
		var held []*chargedWriter
		post := func(account, path string, size int, length int64) error {
			r := httptest.NewRequest("POST", path, strings.NewReader(strings.Repeat("x", size)))
			r.ContentLength = length
			w, err := c.admit(httptest.NewRecorder(), r, budget.Owner{Account: account})
			if err == nil {
				held = append(held, w)
			}
			return err
		}
		require.ErrorContains(t, post("acme", "/records", 0, 2<<20), "too large")
		require.NoError(t, post("acme", "/records", 2*peekBytes, -1))
		require.ErrorContains(t, post("acme", "/records", 10, 10), "share")
		require.NoError(t, post("acme", "/settle", 10, 10))
		require.NoError(t, post("bolt", "/other", 10, -1))
		_, _ = held[2].Write(make([]byte, 1<<20))
		require.Equal(t, "bolt", c.standalone.Memory.Usage().Largest)
		for _, w := range held {
			w.release()
		}
		require.Zero(t, c.standalone.Memory.Usage().Used)
	})
}

func TestLargeResponsesKeepNoOtherAccountOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Console{}
		c.standalone.Memory = budget.NewPool("http_requests", "bytes", 3<<20)
		get := func(account string) (*chargedWriter, error) {
			return c.admit(httptest.NewRecorder(), httptest.NewRequest("GET", "/value", nil), budget.Owner{Account: account})
		}
		slow, err := get("acme")
		require.NoError(t, err)
		_, _ = slow.Write(make([]byte, 2<<20))
		_, err = get("acme")
		require.ErrorContains(t, err, "share")
		other, err := get("root")
		require.NoError(t, err)
		slow.release()
		other.release()
		require.Zero(t, c.standalone.Memory.Usage().Used)
	})
}
