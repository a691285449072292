package backend_test

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// row is one call of a method of Principal, and the identities that may make it.
type row struct {
	call func(context.Context, *backend.Principal) error
	by   []string
}

// matrix returns the rows by method and name.
func matrix(t *testing.T) map[string]map[string]row {
	all := map[string]map[string]row{"Do": {}, "Produce": {}, "Consume": {}, "Join": {}, "Work": {}, "Keys": {}}
	for name, r := range backendtest.Requests() {
		all["Do"][name] = row{func(ctx context.Context, p *backend.Principal) error {
			_, err := p.Do(ctx, &r.Request)
			return err
		}, r.By}
	}
	all["ValidateTopic"] = map[string]row{}
	for _, name := range []string{"CreateTopic", "AlterTopic"} {
		r := backendtest.Requests()[name]
		all["ValidateTopic"][name] = row{func(ctx context.Context, p *backend.Principal) error {
			_, err := p.ValidateTopic(ctx, &r.Request)
			return err
		}, r.By}
	}
	for name, s := range backendtest.Streams(tp0, 1) {
		switch m := s.Frame.(type) {
		case *wire.ProduceOpen:
			all["Produce"][name] = row{func(ctx context.Context, p *backend.Principal) error { return open(p.Produce(ctx, *m))(ctx) }, s.By}
		case *wire.ConsumeOpen:
			all["Consume"][name] = row{func(ctx context.Context, p *backend.Principal) error { return open(p.Consume(*m))(ctx) }, s.By}
		case *wire.Join:
			all["Join"][name] = row{func(ctx context.Context, p *backend.Principal) error { return open(p.Join(*m))(ctx) }, s.By}
		case *wire.WorkOpen:
			all["Work"][name] = row{func(ctx context.Context, p *backend.Principal) error { return open(p.Work(*m))(ctx) }, s.By}
		case *wire.KeyOpen:
			all["Keys"][name] = row{func(ctx context.Context, p *backend.Principal) error {
				if err := open(p.Keys(*m))(ctx); err != nil && wire.ErrorFrom(err).Code != s.Err() {
					return err
				}
				return nil
			}, s.By}
		default:
			t.Fatalf("no method opens the stream %q", name)
		}
	}
	for name, c := range backendtest.Calls() {
		method, _, _ := strings.Cut(name, " ")
		if all[method] == nil {
			all[method] = map[string]row{}
		}
		all[method][name] = row{c.Call, c.By}
	}
	maps.Copy(all, userRows())
	maps.Copy(all, groupRows())
	maps.Copy(all, transactionRows())
	maps.Copy(all, shareRows())
	return all
}

// open returns a function that opens a granted stream and closes it again.
func open[T any](grant *backend.Grant[T], refused error) func(context.Context) error {
	return func(ctx context.Context) error {
		if refused != nil {
			return refused
		}
		stream, err := grant.Open(ctx)
		if c, ok := any(stream).(interface{ Close() }); ok && err == nil {
			c.Close()
		}
		grant.Close(err)
		return err
	}
}

// TestTheMatrixIsComplete fails when a method of Principal or a kind of request has no row, and when listeners get a
// method that needs no principal.
func TestTheMatrixIsComplete(t *testing.T) {
	rows := matrix(t)
	aboutTheClient := []string{ // these give access to nothing
		"Close", "Name", "Reauthenticate", "ValidUntil", "TopicFilter", "HasRole", "IsBroker", "AwaitPublishQuota", "Priorities", "Holder",
		"MayOnTopic", "MayOnGroup",
	}
	for m := range reflect.TypeFor[*backend.Principal]().Methods() {
		if !slices.Contains(aboutTheClient, m.Name) {
			require.NotEmpty(t, rows[m.Name], "who may call Principal.%s?", m.Name)
		}
	}
	for m := range reflect.TypeFor[*backend.API]().Methods() {
		require.Contains(t, []string{"Authenticate", "SCRAMSalt", "Budgets"}, m.Name, "make it a method of Principal")
	}
	requests := backendtest.Requests()
	for f := range reflect.TypeFor[wire.Request]().Fields() {
		require.Contains(t, requests, f.Name, "who may make this request?")
	}
	for name, r := range requests {
		field, _, _ := strings.Cut(name, " ")
		require.False(t, reflect.ValueOf(r.Request).FieldByName(field).IsNil(), "%s asks for something else", name)
	}
}

// TestAccessMatrix makes every call as every identity.
func TestAccessMatrix(t *testing.T) {
	w := newWorld(t, nil)
	w.Govern(backendtest.EveryRole())
	w.HostGroups()
	w.HostTransactions()
	w.HostSessions()
	for _, who := range backendtest.Everybody {
		c := w.connect(who)
		for method, rows := range matrix(t) {
			for name, r := range rows {
				err := r.call(t.Context(), c.Principal)
				refused := err != nil && backendtest.Refused(new(wire.ErrorFrom(err)))
				require.Equal(t, !slices.Contains(r.by, who), refused, "%s calls %s for %s: %v", who, method, name, err)
				if method != "Do" && !refused {
					require.NoError(t, err, "%s opens %s", who, name)
				}
				w.audit.RequireRefusal(t, refused, who, name)
			}
		}
	}
}

// TestARevokedPrincipalRefusesEveryCall, even if its listener keeps the connection open.
func TestARevokedPrincipalRefusesEveryCall(t *testing.T) {
	w := newWorld(t, nil)
	w.Govern(backendtest.EveryRole())
	c := w.connect("administer")
	require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "administer", func() (*wire.Identity, error) { return nil, nil }))
	why := <-c.disconnected
	require.Equal(t, protocol.CodeClosing, why.Code)
	for method, rows := range matrix(t) {
		for name, r := range rows {
			require.Equal(t, why, r.call(t.Context(), c.Principal), "%s for %s", method, name)
		}
	}
}
