package world

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

const workPath = "subscriptions/" + model.Work

// httpLease is a worker's loop, which ends when a request returns no jobs. With then=nothing, it lets its leases expire.
func (c *call) httpLease() error {
	if c.Text("then") == "nothing" { // Several such workers would only take the jobs from each other.
		return c.exclusively("abandon "+c.topic.Name, c.leaseRepeatedly)
	}
	return c.leaseRepeatedly()
}

func (c *call) leaseRepeatedly() error {
	if err := c.openQueue(model.Work, c.putQueue); err != nil {
		return err
	}
	for range c.Int("times") {
		got, err := c.leaseAndSettle()
		if isAny(err, client.ErrNotFound) {
			c.excuse(model.MissingQueue)
			return nil
		}
		if got == 0 || err != nil || c.now() > c.record.From+httpPatience {
			return err
		}
	}
	return nil
}

// putQueue creates the shared subscription with the topic's policy, unless it exists.
func (c *call) putQueue(ordered bool) error {
	r, p := c.newConsumer(model.Leaser, model.Work), c.topic.policy
	defer c.stop(r, false)
	policy := object{
		"lease_ms": p.Lease.Milliseconds(), "max_attempts": p.MaxAttempts,
		"min_delay_ms": p.MinDelay.Milliseconds(), "max_delay_ms": p.MaxDelay.Milliseconds(),
		"dead_letter_topic": p.DeadLetterTopic,
	}
	if ordered || !p.Ordered { // After a refusal, it must not turn off an order that another worker has got since.
		policy["ordered"] = ordered
	}
	err := c.askHTTP(http.MethodPut, workPath, "", policy, new(struct{}))
	if err != nil && strings.Contains(err.Error(), "another work queue") {
		err = c.askHTTP(http.MethodPost, "subscriptions", "", object{"name": model.Work, "policy": policy}, new(struct{}))
		if err != nil && strings.Contains(err.Error(), "already has a subscription") {
			err = c.askHTTP(http.MethodPut, workPath, "", policy, new(struct{}))
		}
	}
	if err == nil {
		c.opened(r)
	}
	return err
}

// leaseAndSettle returns how many jobs it has got.
func (c *call) leaseAndSettle() (int, error) {
	var answer struct {
		Jobs []struct {
			ID                client.MessageID
			Key, Value, Lease string
			Attempt           int
			Headers           []struct{ Name string }
		}
	}
	request := model.LeaseRequest{By: c.newConsumer(model.Leaser, model.Work), Max: c.Int("max"), Lease: time.Minute}
	defer c.stop(request.By, false)
	if c.Text("then") == "nothing" {
		request.Lease = time.Second
	}
	body := object{"max": request.Max, "wait_ms": 1000, "lease_ms": request.Lease.Milliseconds()}
	if err := c.askHTTP(http.MethodPost, workPath+"/lease", "", body, &answer); err != nil {
		return 0, err
	}
	request.Span, request.Got = model.Span{From: request.By.From, To: c.now()}, len(answer.Jobs)
	c.update(func() { c.history.LeaseRequests = append(c.history.LeaseRequests, request) })
	held := map[string]*model.Delivery{}
	for _, j := range answer.Jobs {
		m := &client.Message{Record: client.Record{Key: []byte(j.Key), Value: []byte(j.Value)}}
		for _, h := range j.Headers {
			m.Headers = append(m.Headers, client.Header{Key: h.Name})
		}
		m.Partition, m.Offset = j.ID.Partition, j.ID.Offset
		held[j.Lease] = c.receive(request.By, m, j.Attempt)
	}
	if len(held) == 0 {
		return 0, nil
	}
	if c.Text("then") != "nothing" {
		return len(held), c.settleHTTP(held, request.Lease)
	}
	c.update(func() {
		for _, d := range held {
			d.To = max(d.From, request.From+request.Lease-rounding)
		}
	})
	wait.For(c.ctx, request.Lease+model.RetryDelay+rounding)
	return len(held), nil
}

// settleHTTP gives the step's verdict on jobs, which it has by their leases.
func (c *call) settleHTTP(held map[string]*model.Delivery, length time.Duration) error {
	verdict := map[string]model.Verdict{"ack": model.Done, "retry": model.Failed, "reject": model.Reject}[c.Text("then")]
	running := c.pause("hold")
	if !running {
		verdict = ""
	}
	var leases []string
	began := c.now()
	c.update(func() {
		for lease, d := range held {
			leases, d.To, d.Verdict = append(leases, lease), began, verdict
		}
	})
	if !running {
		return c.ctx.Err()
	}
	slices.Sort(leases)
	var answer struct{ Stale []string }
	err := c.askHTTP(http.MethodPost, workPath+"/settle", "", object{"action": c.Text("then"), "leases": leases}, &answer)
	if err != nil {
		c.update(func() {
			for _, d := range held {
				d.Unsettled = length
			}
		})
	}
	if c.refusedHTTP() { // The jobs stay leased, and must run again.
		c.update(func() {
			for _, d := range held {
				d.Verdict = ""
			}
		})
	} else if verdict == model.Done || c.calmSince(began) { // Only an acknowledgement succeeds when a fault makes a broker repeat it.
		c.update(func() {
			for _, lease := range answer.Stale {
				held[lease].Verdict = model.Stale
			}
		})
	} else if len(answer.Stale) > 0 {
		c.excuse(model.RepeatedVerdict)
	}
	return err
}

func (c *call) httpCancel() error {
	m, id := c.recentJob()
	if m == nil {
		return errNothingToDo
	}
	change := c.begin(model.Event{Kind: model.Cancelled, Target: c.topic.Name, Group: c.record.Tenant, Message: m.ID})
	path := "messages/" + id.String() + "/cancel"
	return c.endChange(change, c.askHTTP(http.MethodPost, path, "", object{"subscription": model.Work}, new(struct{})))
}
