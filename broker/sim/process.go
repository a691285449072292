package sim

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/broker/sim/world"
)

// worldDir is the environment variable that makes TestWorld run the plan in a directory, and leave its result there.
const worldDir = "TRUNKLINE_SIM_WORLD"

// result is the outcome of one run of a plan.
type result struct {
	Violations []model.Violation
	Operations int
	Seconds    float64  // of simulated time
	Requests   []string // the kinds that the brokers have served
	Features   []feature
}

// feature is a verb that has succeeded on a topic, or on none.
type feature struct{ Verb, Topic string }

// runner runs each world in a process of its own, so that a broker that panics or hangs is a result like any other.
type runner struct {
	coverDir string    // receives the coverage data, if the test binary collects any
	trace    io.Writer // receives the steps and logs; may be nil
}

func (r runner) run(p plan.Plan) (res result, err error) {
	dir, err := os.MkdirTemp("", "trunkline-sim")
	if err != nil {
		return res, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // A leftover changes no result.
	if err := os.WriteFile(filepath.Join(dir, "plan"), []byte(p.String()), 0o600); err != nil {
		return res, err
	}
	self, err := os.Executable()
	if err != nil {
		return res, err
	}
	cmd := exec.Command(self, "-test.run=^TestWorld$", "-test.timeout=20s")
	if r.coverDir != "" {
		cmd.Args = append(cmd.Args, "-test.gocoverdir="+r.coverDir)
	}
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	// One thread is fastest, and makes runs as similar as Go allows.
	cmd.Env = append(os.Environ(), worldDir+"="+dir, "GOMAXPROCS=1", "GOGC=300")
	if r.trace != nil {
		cmd.Args, cmd.Stdout = append(cmd.Args, "-trace"), r.trace
		cmd.Stderr = io.MultiWriter(&output, r.trace)
	}
	if err := cmd.Start(); err != nil {
		return res, err
	}
	if err := cmd.Wait(); err != nil {
		return result{Violations: []model.Violation{crash(output.String(), err)}}, nil
	}
	text, err := os.ReadFile(filepath.Join(dir, "result"))
	if err != nil {
		return res, err
	}
	return res, json.Unmarshal(text, &res)
}

var crashReason = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)

// crash describes a process that has failed. The detail is the reason, followed by all that the process has printed.
func crash(output string, err error) model.Violation {
	v := model.Violation{Rule: "crash", Detail: fmt.Sprintf("%v\n%s", err, output)}
	if reason := crashReason.FindString(output); strings.Contains(reason, "test timed out") {
		v.Rule = "frozen" // The simulated clock stands still, or the brokers spin.
	} else if reason != "" {
		v.Detail = reason + "\n" + output
	}
	return v
}

// judge checks a world's history.
func judge(report world.Report) result {
	h := report.History
	res := result{
		Violations: append(report.Violations, model.Check(h)...), Operations: len(h.Messages), Seconds: h.End.Seconds(), Requests: report.Requests,
	}
	for _, r := range h.Consumers {
		res.Operations += len(r.Deliveries)
	}
	for _, c := range h.Calls {
		if res.Operations++; c.Failure == "" && !c.Final {
			res.Features = append(res.Features, feature{c.Verb, c.Topic})
		}
	}
	return res
}
