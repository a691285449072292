package blackbox

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/localcluster"
)

// example is a program in client/examples that checks its own result, and prints a line with "ok: " if it is right.
type example struct {
	name  string
	args  []string
	cue   string // the broker is killed when the example has printed this
	topic string // the broker that leads its first partition is killed
}

var examples = []example{
	{name: "chat", cue: `bob sees "bob" is online`, topic: "presence"},
	{name: "cache", cue: "each sells", topic: "shop"},
	{name: "files", cue: "half of the film", topic: "files"},
	{name: "primes", cue: "10 of 50 parts", topic: "primes"},
	{name: "rating", cue: "2 of 10 minutes", topic: "rating.calls"},
	{name: "messagecentre", args: []string{"-demo", "-listen", "127.0.0.1:0"}, cue: " received ", topic: "texts"},
}

// TestExamples runs the examples of docs/examples.md on one cluster, and kills a leader during each.
func TestExamples(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	dir := t.TempDir()
	args := []string{"build", "-ldflags", "-s -w", "-o", dir}
	for _, x := range examples {
		args = append(args, "../../client/examples/"+x.name)
	}
	out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	spec := localcluster.Spec{Brokers: 3, Binary: filepath.Join(binaries, "trunklined")}
	for _, zone := range []string{"a", "b", "c"} { // so that one of the caches loses its nearest replica
		spec.Places = append(spec.Places, localcluster.Place{Env: []string{"TRUNKLINE_ZONE=" + zone}})
	}
	e := upAs(t, spec)
	for _, x := range examples {
		t.Run(x.name, func(t *testing.T) {
			for range 5 {
				if x.runWithKill(t, e, dir) {
					return
				}
			}
			t.Fatal("the example always finished before the broker was killed")
		})
	}
}

// runWithKill requires that the example succeeds, and reports whether the broker died before it did.
func (x *example) runWithKill(t *testing.T, e *env, dir string) (inTime bool) {
	p := &process{Cmd: exec.CommandContext(deadline(t, 2*time.Minute), filepath.Join(dir, x.name), x.args...)}
	p.Env = append(os.Environ(), "TRUNKLINE_CONTEXT="+e.Context())
	transcript := lockedWriter{&p.mu, &p.out}
	p.Stdout, p.Stderr = transcript, transcript
	printed := func() string {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.out.String()
	}
	require.NoError(t, p.Start())
	defer func() { t.Log("\n" + printed()) }()
	eventually(t, soon, func() error {
		if !strings.Contains(printed(), x.cue) {
			return fmt.Errorf("the example has not printed %q", x.cue)
		}
		return nil
	})
	leader := e.leader(t, x.topic, 0)
	require.NoError(t, e.Kill(deadline(t, soon), leader))
	inTime = !strings.Contains(printed(), "\nok: ")
	fmt.Fprintf(transcript, "--- killed broker %d, the leader of %s/0\n", leader, x.topic)
	err := p.Wait()
	require.NoError(t, e.Start(deadline(t, soon), leader))
	require.NoError(t, err)
	require.Contains(t, printed(), "\nok: ")
	e.catchUp(t, x.topic)
	return inTime
}
