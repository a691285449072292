package mqttdiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/trunkline/trunkline/bench/differential"
	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/mosquitto"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// brief is the longest interval, in seconds, that the step "wait" outlasts. Any other must outlast its sequence.
	brief = 4
	// rounding allows for Mosquitto's clock, which counts whole seconds.
	rounding = 1100 * time.Millisecond
	// stall is the longest time for a step. A broker that is starved for much longer disconnects its clients.
	stall = 7 * time.Second
	// stepGap gives each step other timestamps, which Trunkline keeps in milliseconds.
	stepGap = 2 * time.Millisecond
)

// Without this setting, a client of version 3 gets the QoS of any one of its overlapping subscriptions.
var peer = mosquitto.With([]driver.Setting{{Key: "allow_duplicate_messages", Value: "true"}})

// Pair is a Trunkline cluster, which serves many sequences at once, and a Mosquitto for each of them. In a shared
// Mosquitto, the delayed will of one sequence would hold up those of the others.
type Pair struct {
	// Dir is the directory for the files of Mosquitto.
	Dir       string
	Trunkline []string
	// Admin belongs to the cluster.
	Admin *client.Admin
	// Patience bounds every wait for a packet.
	Patience time.Duration
}

// Run sends each step to Mosquitto and then to Trunkline, until the first difference.
func (p Pair) Run(ctx context.Context, seq differential.Sequence) (r differential.Result) {
	dir, err := os.MkdirTemp(p.Dir, "")
	if err != nil {
		return differential.Result{Stopped: err}
	}
	server, err := peer.Open(ctx, driver.Options{Dir: dir})
	if err != nil {
		return differential.Result{Stopped: err}
	}
	defer func() { r.Stopped = cmp.Or(r.Stopped, server.Close(ctx)) }()
	mosquitto := newSystem(server.(driver.MQTTHost).MQTTAddresses(), p.Patience, nil)
	defer mosquitto.close()
	began := time.Now()
	trunkline := newSystem(p.Trunkline, p.Patience, mosquitto)
	defer trunkline.close()
	for _, step := range seq {
		pause := stepGap
		if step.Verb() == "wait" {
			trunkline.fail(p.awaitOffline(ctx, trunkline))
			pause = brief*time.Second + rounding
		}
		wait.For(ctx, pause)
		want := mosquitto.do(step)
		if mosquitto.failure != nil {
			r.Stopped = fmt.Errorf("%s: Mosquitto: %w", step.Verb(), mosquitto.failure)
			return r
		}
		if r.Stopped = cmp.Or(ctx.Err(), mosquitto.ambiguous); r.Stopped != nil {
			return r
		}
		got := trunkline.do(step)
		if time.Since(began) > stall && !errors.Is(trunkline.failure, errMissing) {
			trunkline.ambiguous = errors.New("the machine stalled")
		}
		began = time.Now()
		if r.Stopped = trunkline.ambiguous; r.Stopped != nil {
			return r
		}
		if r.Difference, r.Stopped = compare(step, want, got); r.Difference != nil || r.Stopped != nil {
			return r
		}
		r.Compared++
	}
	return r
}

func compare(step differential.Step, want, got differential.Answer) (*differential.Difference, error) {
	return Permitted.Judge(step, differential.Compare(want, got), func(m differential.Mismatch) observation { return observation{m, step} })
}

// awaitOffline waits until the cluster has recorded the end of every closed connection, which starts its timers.
func (p Pair) awaitOffline(ctx context.Context, s *system) error {
	ctx, cancel := context.WithTimeout(ctx, p.Patience)
	defer cancel()
	return wait.Until(ctx, 20*time.Millisecond, func() error {
		for _, d := range s.devices {
			if d.conn != nil {
				continue
			}
			switch session, err := p.Admin.DescribeSession(ctx, s.prefix+d.name); {
			case errors.Is(err, client.ErrNotFound):
			case err != nil:
				return err
			case session.Broker != 0:
				return errors.New("a session still has a connection that was closed")
			}
		}
		return nil
	})
}
