package blackbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// BenchmarkAccessControl compares a cluster that asks nobody for anything with one that has 10 000 rules, 1000 of them the client's.
func BenchmarkAccessControl(b *testing.B) {
	open, guarded := up(b, 3, nil), up(b, 3, nil)
	open.costTopic(b, "calls")
	guarded.costTopic(b, "calls")
	for i := range 90 {
		guarded.identity(b, fmt.Sprint("other", i), client.IdentityChange{Grant: unrelatedRules(100)})
	}
	token := guarded.identity(b, "billing", client.IdentityChange{Grant: append(unrelatedRules(998),
		client.Rule{Role: protocol.RolePublish, Topics: "calls"}, client.Rule{Role: protocol.RoleConsume, Topics: "calls"})})
	require.NoError(b, guarded.client.Admin().SwitchAccess(deadline(b, soon), true, false))
	without, with := newPipeline(b, open.connect(b), "calls"), newPipeline(b, guarded.connect(b, client.WithToken(token)), "calls")

	b.Run("throughput", func(b *testing.B) {
		const records = 50_000
		paired(b, "records/s", 100, func() float64 { return without.rate(b, records) }, func() float64 { return with.rate(b, records) })
	})
	b.Run("p50", func(b *testing.B) {
		p50 := func(p *pipeline) func() float64 {
			return func() float64 { return quantile(latencies(b, p.producer, 60, 3*time.Millisecond), 0.5) }
		}
		paired(b, "ms", 100, p50(without), p50(with))
	})
}

// BenchmarkTenantAtItsQuota compares the p99 of a tenant that publishes 300 records a second, alone and beside one that publishes all it can
// and may publish about four times as much, or forty times. The latter takes a good part of a small machine wherever it goes, so it is also
// compared with the same tenant on a cluster of its own.
func BenchmarkTenantAtItsQuota(b *testing.B) {
	for _, kib := range []uint64{100, 1024} {
		b.Run(fmt.Sprint(kib, "KiB"), func(b *testing.B) {
			e, p99 := calmTenant(b)
			g := e.greedyTenant(b)
			paired(b, "ms", tenantRounds, g.beside(1, p99), g.beside(kib<<10, p99))
			g.report()
		})
	}
	b.Run("apart", func(b *testing.B) {
		e, p99 := calmTenant(b)
		here, there := e.greedyTenant(b), up(b, 3, nil).greedyTenant(b)
		instead := func(g, other *greedy) func() float64 {
			return func() float64 {
				other.limit(1)
				return g.beside(1<<20, p99)()
			}
		}
		paired(b, "ms", tenantRounds, instead(there, here), instead(here, there))
		here.report()
	})
}

// tenantRounds are many, since a p99 of two seconds varies by half.
const tenantRounds = 40

func (e *env) tenant(b *testing.B, name string, quota uint64) (token []byte) {
	e.costTopic(b, name+".calls")
	token = e.identity(b, name+".admin", client.IdentityChange{
		Grant: []client.Rule{{Role: protocol.RoleManage, Topics: name + ".*"}}, Quota: &client.QuotaChange{BytesPerSecond: &quota},
	})
	require.NoError(b, e.client.Admin().SwitchAccess(deadline(b, soon), true, false))
	return token
}

// calmTenant starts a cluster with the tenant that is measured.
func calmTenant(b *testing.B) (e *env, p99 func() float64) {
	e = up(b, 3, nil)
	p := costProducer(b, e.connect(b, client.WithToken(e.tenant(b, "calm", 0))), "calm.calls")
	return e, func() float64 { return quantile(latencies(b, p, 600, time.Second/300), 0.99) }
}

// greedy is a tenant that runs all the time, and is silenced by its quota. Killed, it would leave the brokers with seconds of its batches.
type greedy struct {
	b      *testing.B
	e      *env
	read   *endlessLines
	quota  uint64
	passed int64 // bytes, while it was not silenced
	lasted time.Duration
}

func (e *env) greedyTenant(b *testing.B) *greedy {
	g := &greedy{b: b, e: e, quota: 100 << 10}
	read, stop := e.flood(b, e.tenant(b, "greedy", g.quota), "greedy.calls")
	g.read = read
	b.Cleanup(stop)
	time.Sleep(3 * time.Second) // its buffers are full, and what a quota lets through at once is used up
	return g
}

// limit sets the quota, and reports whether it was another.
func (g *greedy) limit(quota uint64) bool {
	if quota == g.quota {
		return false
	}
	g.quota = quota
	_, err := g.e.client.Admin().ChangeIdentity(deadline(g.b, soon), "greedy.admin", client.IdentityChange{Quota: &client.QuotaChange{BytesPerSecond: &quota}})
	require.NoError(g.b, err)
	return true
}

// beside returns a function that measures while the tenant has a quota; 1 silences it.
func (g *greedy) beside(quota uint64, measure func() float64) func() float64 {
	return func() float64 {
		if g.limit(quota) {
			time.Sleep(quotaHolds)
		}
		if before, began := g.read.Load(), time.Now(); quota > 1 {
			defer func() { g.passed, g.lasted = g.passed+g.read.Load()-before, g.lasted+time.Since(began) }()
		}
		return measure()
	}
}

func (g *greedy) report() {
	g.b.ReportMetric(float64(g.passed)/g.lasted.Seconds()/(1<<10), "greedy-KiB/s")
}

// quotaHolds is how long streams take to notice another quota.
const quotaHolds = time.Second

// flood has `trunkline pub` publish all that the brokers take, until it is stopped. In this process its garbage would delay the other tenant.
func (e *env) flood(b *testing.B, token []byte, topic string) (input *endlessLines, stop func()) {
	b.Helper()
	where, err := client.LoadContext(e.Context())
	require.NoError(b, err)
	dir := b.TempDir()
	where.TokenFile = filepath.Join(dir, "token")
	text, err := json.Marshal(where)
	require.NoError(b, errors.Join(err, os.WriteFile(where.TokenFile, token, 0o600), os.WriteFile(filepath.Join(dir, "context.json"), text, 0o600)))
	input = new(endlessLines)
	pub := exec.CommandContext(context.WithoutCancel(b.Context()), filepath.Join(binaries, "trunkline"), "--context", filepath.Join(dir, "context.json"), "pub", topic,
		"--compression", "none", "--key-field", "1")
	pub.Stdin = input
	require.NoError(b, pub.Start())
	return input, func() {
		require.NoError(b, pub.Process.Kill())
		require.EqualError(b, pub.Wait(), "signal: killed")
	}
}

// endlessLines are lines of 256 bytes, each with a key of its own. It counts the bytes that were read.
type endlessLines struct{ atomic.Int64 }

func (l *endlessLines) Read(p []byte) (n int, err error) {
	const size = 256
	for ; len(p)-n >= size; n += size {
		copy(p[n:], fmt.Appendf(nil, "%-*d\n", size-1, l.Add(size)))
	}
	return n, nil
}

// identity creates an identity and returns its token.
func (e *env) identity(t testing.TB, name string, change client.IdentityChange) []byte {
	t.Helper()
	ctx, admin := deadline(t, soon), e.client.Admin()
	_, err := admin.CreateIdentity(ctx, name)
	require.NoError(t, err)
	_, err = admin.ChangeIdentity(ctx, name, change)
	require.NoError(t, err)
	token, err := admin.AddToken(ctx, name, client.TokenSpec{Name: "first"})
	require.NoError(t, err)
	return []byte(token)
}

func unrelatedRules(n int) []client.Rule {
	rules := make([]client.Rule, n)
	for i := range rules {
		rules[i] = client.Rule{Role: protocol.RolePublish, Topics: fmt.Sprintf("area%d.*", i)}
	}
	return rules
}
