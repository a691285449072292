package console

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"time"

	"github.com/trunkline/trunkline/client"
)

// maxLeaseWait leaves time within callTimeout to secure the leases.
const maxLeaseWait = 10 * time.Second

type leaseForm struct {
	Max    int    `json:"max"`
	Wait   millis `json:"wait_ms"`
	Lease  millis `json:"lease_ms"`
	Worker string `json:"worker"`
}

type jobList struct {
	Jobs []jobRow `json:"jobs"`
}

type jobRow struct {
	recordRow
	Lease   client.JobLease `json:"lease"`
	Attempt int             `json:"attempt"`
}

// leaseJobs keeps no state, so any broker can take the request that settles the jobs.
func leaseJobs(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var f leaseForm
	if err := decodeBody(r, &f); err != nil && r.ContentLength != 0 {
		return nil, err
	}
	if time.Duration(f.Wait) > maxLeaseWait {
		return nil, badRequestf("wait_ms can be at most %d", maxLeaseWait.Milliseconds())
	}
	jobs, err := s.client.LeaseJobs(ctx, r.PathValue("topic"), r.PathValue("subscription"), client.LeaseOptions{
		Max: f.Max, Wait: time.Duration(f.Wait), Duration: time.Duration(f.Lease), Worker: cmp.Or(f.Worker, "http"),
	})
	return unaudited{jobList{mapRows(jobs, func(j client.LeasedJob) jobRow {
		return jobRow{newRecordRow(&j.Message, math.MaxInt), j.Lease, j.Attempt}
	})}}, err
}

type settleForm struct {
	Action string            `json:"action"`
	Leases []client.JobLease `json:"leases"`
	Reason string            `json:"reason"`
	Delay  millis            `json:"delay_ms"`
	Lease  millis            `json:"lease_ms"`
}

type settleResult struct {
	Stale []client.JobLease `json:"stale"` // leases that had ended, so that the action had no effect
}

func settleJobs(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var f settleForm
	if err := decodeBody(r, &f); err != nil {
		return nil, err
	}
	verdict, known := map[string]client.LeaseVerdict{
		"ack": client.AckLease(), "retry": client.RetryLease(time.Duration(f.Delay), f.Reason),
		"reject": client.RejectLease(f.Reason), "extend": client.ExtendLease(time.Duration(f.Lease)),
	}[f.Action]
	switch {
	case !known:
		return nil, badRequestf("action: %.40q is not ack, retry, reject or extend", f.Action)
	case f.Leases == nil || len(f.Leases) > client.MaxLeasedJobs:
		return nil, badRequestf("leases must be a list of at most %d leases", client.MaxLeasedJobs)
	}
	stale, err := s.client.SettleLeases(ctx, r.PathValue("topic"), r.PathValue("subscription"), verdict, f.Leases...)
	return unaudited{settleResult{append([]client.JobLease{}, stale...)}}, err
}
