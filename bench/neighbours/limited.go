package neighbours

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/cgroup"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

const memoryLimit, descriptorLimit = 512 << 20, 1024

// Limited runs all neighbours at once against a broker with 512 MiB and 1024 descriptors. It fails unless the broker stays
// up and within both, all messages of the quiet tenant arrive, and an operator can log in and remove the neighbours.
func Limited(ctx context.Context, o Options) (err error) {
	place := localcluster.Place{
		Enter: []string{"sh", "-c", `ulimit -n "$0" && exec "$@"`, fmt.Sprint(descriptorLimit)},
		Env:   []string{fmt.Sprint("GOMEMLIMIT=", memoryLimit/4*3)},
	}
	enforcer := "GOMEMLIMIT only"
	if !o.NoCgroup {
		if group, refusal := cgroup.Make(cgroup.Memory, fmt.Sprint("trunkline-neighbours-", os.Getpid())); refusal != nil {
			fmt.Fprintln(o.Progress, refusal)
		} else {
			defer func() { err = errors.Join(err, group.Remove()) }()
			if err := group.Limit("memory.limit_in_bytes", memoryLimit); err != nil {
				return err
			}
			// The broker must find the limit by itself.
			place.Enter, place.Env, enforcer = append(group.Enter(), place.Enter...), []string{"GOMEMLIMIT="}, "a control group"
		}
	}
	return withCluster(ctx, o, place, func(c *cluster) error {
		ctx, cancel := context.WithTimeout(ctx, o.Duration+overhead)
		defer cancel()
		fmt.Fprintf(o.Report, "The broker's memory is limited by %s.\n", enforcer)
		operator, err := c.addIdentity(ctx, "operator", client.Rule{Role: protocol.RoleAdminister})
		if err != nil {
			return err
		}
		m := &monitor{admin: newHTTP(operator, link{}), heapProfile: o.HeapProfile, onDeath: cancel, metrics: map[string]float64{}}
		stop := background.Go(ctx, m.run)
		err = c.withQuietTenant(ctx, func(q *quietTenant) error { return c.runTogether(ctx, o, q, operator) })
		stop()
		return errors.Join(m.check(c.Cluster), err, m.print(o.Report))
	})
}

func (c *cluster) runTogether(ctx context.Context, o Options, q *quietTenant, operator endpoint) error {
	p, err := c.startNeighbours(ctx, o.Neighbours...)
	if err != nil {
		return err
	}
	defer p.stop()
	c.Say("%d neighbours run for %v", len(o.Neighbours), o.Duration)
	got := newResults()
	q.measure(ctx, 0, o.Duration, got)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	did, err := p.awaitLogins(ctx)
	for _, name := range o.Neighbours {
		fmt.Fprintf(o.Report, "%-20s%v\n", name, did[name])
	}
	for _, name := range seriesNames {
		fmt.Fprintf(o.Report, "%-20sp99 %.0f ms, %d errors\n", "quiet, "+name, got[name].p99(), got[name].failures)
	}
	// Before a login, the broker cannot tell the quiet tenant from the storms, which come from the same address.
	got[connecting] = new(series)
	return errors.Join(err, got.err("beside all neighbours"), wrap("the operator", c.removeTenants(ctx, o, operator)))
}

// removeTenants logs in to the console and the tool while all neighbours are running, and deletes half of them with each.
func (c *cluster) removeTenants(ctx context.Context, o Options, operator endpoint) (err error) {
	// The console already has a client for the monitor's token.
	if operator.Token, err = c.Client.Admin().AddToken(ctx, "operator", client.TokenSpec{Name: "login"}); err != nil {
		return err
	}
	contextFile, tokenFile := filepath.Join(c.Cluster.Dir(), "login.json"), filepath.Join(c.Cluster.Dir(), "login.token")
	settings, err := json.Marshal(client.ContextFile{Brokers: []string{operator.Broker.Listen}, CA: operator.CA, TokenFile: tokenFile})
	if err := errors.Join(err, os.WriteFile(contextFile, settings, 0o600), os.WriteFile(tokenFile, []byte(operator.Token), 0o600)); err != nil {
		return err
	}
	tool := func(args ...string) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		out, err := exec.CommandContext(ctx, o.Tool, append(args, "--context", contextFile)...).CombinedOutput()
		return wrap(fmt.Sprintf("trunkline %v: %s", args, bytes.TrimSpace(out)), err)
	}
	browser := newHTTP(endpoint{Broker: operator.Broker}, link{})
	defer browser.close()
	browser.client.Timeout = patience
	browser.client.Jar, _ = cookiejar.New(nil) // It never fails.
	console := func(method, path string, form object) error {
		_, err := browser.call(ctx, method, "/api/v1/"+path, form)
		return err
	}
	began := time.Now()
	err = errors.Join(
		console(http.MethodPost, "session", object{"token": operator.Token}), console(http.MethodGet, "overview", nil), tool("access", "clients"))
	loggedIn := time.Now()
	for pair := range slices.Chunk(o.Neighbours, 2) {
		if err == nil {
			err = tool("access", "delete", pair[0])
		}
		if err == nil && len(pair) == 2 {
			err = console(http.MethodDelete, "identities/"+pair[1], nil)
		}
	}
	if err == nil {
		fmt.Fprintf(o.Report, "The operator logged in within %.1f s, and removed %d tenants in %.1f s.\n",
			loggedIn.Sub(began).Seconds(), len(o.Neighbours), time.Since(loggedIn).Seconds())
	}
	return err
}
