//go:build mix

package blackbox

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// operateLocal starts the cluster of the README, and does with it what needs no certificates. Its clients show no token, until access
// control is on.
func operateLocal(t *testing.T, done ledger) {
	o, dir := newLocalOperator(t, done)
	readme := o.open(t, "README")
	readme.through(t, "local up")
	o.context = o.must(t, readme.take(t, "export TRUNKLINE_CONTEXT").text+"\nprintf %s $TRUNKLINE_CONTEXT")
	s := o.localSite(t, dir, "", "steady")
	require.Contains(t, readme.through(t, "examples/hello"), "received")
	readme.through(t, "local kill 2")
	s.sent.progress(t, 20)
	readme.through(t, "cluster health")

	s.growLocal(t)
	s.forgetProducer(t)
	s.operateSubscriptions(t)
	s.useKeys(t)
	s.useHTTP(t)
	s.admitAnonymous(t)

	readme.through(t, "local down")
	readme.end(t)
	require.NoDirExists(t, dir)
}

// localSite connects an application to a local cluster, with a token file or none. It publishes and consumes a new topic all the time.
func (o *operator) localSite(t *testing.T, dir, tokenFile, topic string) *site {
	t.Helper()
	c, err := localcluster.Open(dir)
	require.NoError(t, err)
	o.must(t, fmt.Sprintf("jq '.token_file = %q' $TRUNKLINE_CONTEXT >%s.json", tokenFile, topic))
	return o.flow(t, &env{Cluster: c, client: o.connect(t, topic+".json", topic)}, topic)
}

// connect connects by a context file in the operator's directory. The client ends with the test.
func (o *operator) connect(t *testing.T, file, name string) *client.Client {
	t.Helper()
	c, err := testbed.Connect(deadline(t, soon), filepath.Join(o.dir, file), name)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(t.Context()) }) // at once: the cluster is gone
	return c
}

// growLocal does what the top of brokers.md suggests.
func (s *site) growLocal(t *testing.T) {
	p := s.open(t, "brokers")
	p.refused(t, "local up", "holds a cluster already")
	s.must(t, p.take(t, "local join").text+" --dir /tmp/tl")
	s.must(t, "trunkline local stop 4 --dir /tmp/tl; trunkline local start 4 --dir /tmp/tl")
	require.Regexp(t, `(?m)^4 .*active`, p.through(t, "broker list"))
	s.must(t, "trunkline broker decommission 4")
	s.await(t, "trunkline local forget 4 --dir /tmp/tl && echo forgotten", "forgotten") // its process ends by itself
	s.sent.progress(t, 20)
}

func (s *site) forgetProducer(t *testing.T) {
	s.must(t, "echo ring | trunkline pub calls --producer gateway-7")
	require.Contains(t, s.must(t, "trunkline producer list"), "gateway-7")
	p := s.open(t, "limits")
	require.NotContains(t, p.through(t, "producer list"), "gateway-7", "it is not idle")
	p.through(t, "producer delete")
	require.NotContains(t, s.must(t, "trunkline producer list"), "gateway-7")
}

// operateSubscriptions does subscriptions.md and work-queues.md, with the topic and the subscription that the README has made.
func (s *site) operateSubscriptions(t *testing.T) {
	p := s.open(t, "work-queues")
	p.through(t, "topic create texts.dead")
	command, _, _ := strings.Cut(p.take(t, "examples/worker &").text, "&")
	endWorker := s.begin(t, command)
	p.through(t, "pub texts")
	s.await(t, p.take(t, "subscription policy").text, "texts.dead")
	id := s.must(t, "trunkline pub --deliver-in 1h texts --key-field 1 --print-ids <<<'+41797654321 later' 2>/dev/null")
	require.Contains(t, s.must(t, p.take(t, "trunkline message").text+" show texts "+id), "scheduled")
	s.must(t, "echo 'without a number' | trunkline pub texts")
	s.await(t, "trunkline read texts.dead --stop-at-end", "without a number")
	require.Contains(t, p.through(t, "dead-letter list"), "no number")
	p.through(t, "dead-letter resend")
	s.await(t, "trunkline read texts.dead --stop-at-end", "without a number\nwithout a number")
	require.Regexp(t, `texts +\S+ +delivery +done`, p.through(t, "message trace"))
	require.Contains(t, p.through(t, "describe texts"), "WAITING")
	require.Contains(t, p.through(t, "subscription wake"), "was not parked")

	unshare := p.take(t, "unshare").text
	s.wrong(t, unshare, "worker")
	worked := endWorker(syscall.SIGTERM)
	require.Contains(t, worked, "hello to +41791234567, attempt 1")
	require.NotContains(t, worked, "later")
	s.must(t, unshare)
	p.end(t)

	p = s.open(t, "subscriptions")
	require.Regexp(t, `calls +billing`, p.through(t, "subscription list"))
	p.through(t, "topic alter texts")
	s.must(t, "echo 'de/1 unclaimed' | trunkline pub jobs --key-field 1")
	p.through(t, "subscription delete jobs bin")
	p.through(t, "subscription seek calls")
	require.Equal(t, "100000\n", s.must(t, "trunkline sub calls --subscription billing --count 100000 | wc -l"))
	p.through(t, "subscription delete")
	require.NotContains(t, s.must(t, "trunkline subscription list"), "billing")
	p.end(t)
}

// admitAnonymous turns access control on under an application without a token, and replaces that by one with a token.
func (s *site) admitAnonymous(t *testing.T) {
	p := s.openFrom(t, "security", "create anonymous")
	p.through(t, "grant anonymous")
	require.Contains(t, p.confirmed(t, "access on"), "No client would be cut off")
	s.sent.progress(t, 50)
	s.must(t, "echo one | trunkline --context steady.json pub calls")
	s.must(t, `echo stale >stale.token; jq '.token_file = "stale.token"' steady.json >stale.json`)
	s.wrong(t, "echo one | trunkline --context stale.json pub calls", "token is not one of this cluster's")

	s.must(t, "trunkline access create app; trunkline access grant app manage named; trunkline access add-token app >app.token")
	named := s.localSite(t, s.Dir(), "app.token", "named")
	unknown := p.through(t, "clients --unknown")
	require.Contains(t, unknown, "steady")
	require.NotContains(t, unknown, "named")
	s.requireFlowed(t, "steady")
	require.NoError(t, s.client.Close(deadline(t, soon)))

	p.through(t, "delete anonymous")
	s.await(t, "trunkline --context steady.json topic list", "must authenticate")
	named.sent.progress(t, 50)
	named.requireFlowed(t, "named")
}

// useKeys runs the commands of keys.md, and checks the output that its comments promise.
func (s *site) useKeys(t *testing.T) {
	p := s.open(t, "keys")
	require.ElementsMatch(t, []string{"coffee", "4", "tea", "5"}, strings.Fields(p.through(t, "read prices")))
	require.Equal(t, "1\n", p.through(t, "kv put"))
	require.Equal(t, "10.0.0.8\n", p.through(t, "kv get"))
	require.Equal(t, "db/host\ndb/maintenance\n", p.through(t, "kv keys"))
	require.Len(t, p.through(t, "object get"), 64)
	require.Contains(t, p.through(t, "object list"), "numbers.txt")
	p.through(t, "object delete")
	p.end(t)
}

// useHTTP runs the script of http.md. Its commands share variables, so they need one shell.
func (s *site) useHTTP(t *testing.T) {
	p := s.openFrom(t, "http", "api()")
	script := "CONSOLE=http://" + s.Brokers()[0].Admin
	for len(p.left) > 0 {
		script += "\n" + p.take(t, "").text
	}
	require.Contains(t, s.must(t, script), "first\nsecond\n")
}
