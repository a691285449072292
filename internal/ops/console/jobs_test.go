package console

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

const queuePath = "topics/jobs/subscriptions/work"

// lease collects n jobs.
func (v *realCluster) lease(n int, options string) (jobs []jobRow) {
	v.t.Helper()
	await(v.t, func() bool {
		jobs = append(jobs, call[jobList](v, "POST", queuePath+"/lease", fmt.Sprintf(`{"max":%d%s}`, n-len(jobs), options)).Jobs...)
		return len(jobs) == n
	})
	return jobs
}

func (v *realCluster) settle(fields string, jobs ...jobRow) (stale []client.JobLease) {
	v.t.Helper()
	leases, err := json.Marshal(mapRows(jobs, func(j jobRow) client.JobLease { return j.Lease }))
	require.NoError(v.t, err)
	return call[settleResult](v, "POST", queuePath+"/settle", fmt.Sprintf(`{%s,"leases":%s}`, fields, leases)).Stale
}

func (v *realCluster) awaitLag(topic, subscription string, lag uint64) {
	v.t.Helper()
	await(v.t, func() bool {
		return get[subscriptionView](v, "topics/"+topic+"/subscription?name="+subscription).Lag == lag
	})
}

func TestSeveralQueuesAreDeclaredBeforeTheFirstJob(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs")
	v.do("PUT", queuePath+"x", "{}")
	v.do("PUT", queuePath, "{}")
	v.do("POST", "topics/jobs/records", `{"value":"a"}`)
	require.Len(t, v.lease(1, ""), 1)
}

func TestJobsAreLeasedAndSettledOnDifferentConsoles(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs", "a", "b", "c")
	require.Equal(t, "not_found", v.refusal("POST", queuePath+"/lease", ""), "a mistyped name must not create a subscription")
	require.Equal(t, "invalid_request", v.refusal("PUT", queuePath, `{"lease_ms":5}`))
	v.do("PUT", queuePath, `{"lease_ms":600000}`)
	require.Equal(t, "not_found", v.refusal("PUT", queuePath+"x", "{}"), "nor a second queue")
	jobs := append(v.lease(2, ""), v.lease(1, "")...)
	require.ElementsMatch(t, []string{"a", "b", "c"}, mapRows(jobs, func(j jobRow) string { return *j.Value }))
	require.Empty(t, call[jobList](v, "POST", queuePath+"/lease", `{"wait_ms":200}`).Jobs, "the leases outlast their requests")

	other := &realCluster{testUser: testUser{t, New(v.c.cfg), v.header}}
	defer other.c.Close()
	require.Empty(t, other.settle(`"action":"ack"`, jobs[0]))
	require.Empty(t, other.settle(`"action":"ack"`, jobs[0]), "a repeat is no error")
	require.Empty(t, other.settle(`"action":"retry","delay_ms":1`, jobs[1]))
	require.Empty(t, other.settle(`"action":"extend","lease_ms":100`, jobs[2]))
	again := v.lease(2, "")
	require.Equal(t, []int{2, 2}, mapRows(again, func(j jobRow) int { return j.Attempt }))
	require.Equal(t, []client.JobLease{jobs[2].Lease}, v.settle(`"action":"ack"`, jobs[2]))
	require.Empty(t, v.settle(`"action":"ack"`, again...))
	v.awaitLag("jobs", "work", 0)

	await(t, func() bool { return v.refusal("DELETE", queuePath, "") == "" })
	require.Equal(t, "not_found", v.refusal("POST", queuePath+"/settle", `{"action":"ack","leases":["t1-p0-o0-l1@work"]}`))
	for _, body := range []string{`{"action":"done","leases":[]}`, `{"action":"ack"}`, `{"action":"ack","leases":["t1-p0-o0"]}`, `{"action":"ack","leases":["t1-p0-o0-l1@other"]}`} {
		require.Equal(t, "invalid_request", v.refusal("POST", queuePath+"/settle", body), body)
	}
}

func TestBatchReportsEachRecord(t *testing.T) {
	v := openReal(t, nil)
	v.topic("calls")
	require.Equal(t, "invalid_request", v.refusal("POST", "topics/calls/records/batch", `{"records":[{"value":"a"},{"valeu":"b"}]}`))
	var out batchResult
	require.NotEqual(t, 200, v.ask("POST", "/api/v1/topics/calls/records/batch", `{"records":[{"value":"a"},{"value":"b","partition":9}]}`, &out))
	require.Equal(t, []string{"published", "refused"}, mapRows(out.Results, func(r publishResult) string { return r.Outcome }))
	require.Len(t, get[records](v, "topics/calls/records").Records, 1)
	v.do("DELETE", "topics/calls", "")
	v.topic("calls", "to the new topic")
	var receipt receiptRow
	require.NoError(t, decodeBody(httptest.NewRequest("POST", "/", strings.NewReader("\ufeff{\"offset\":7}\r\n")), &receipt))
	require.EqualValues(t, 7, receipt.Offset)
}

func TestDeadLettersAreSettledBySelection(t *testing.T) {
	const path = "topics/dead/dead-letters"
	v := openReal(t, nil)
	v.topic("jobs", "a", "b", "c", "d", "e")
	v.topic("dead")
	v.do("PUT", queuePath, `{"dead_letter_topic":"dead"}`)
	jobs := v.lease(5, "")
	list := get[deadLetterList](v, path)
	nothing := list.Scope
	pending := func(n int) {
		t.Helper()
		await(t, func() bool { list = get[deadLetterList](v, path); return list.Total == n })
	}
	v.settle(`"action":"reject","reason":"<b>malformed"`, jobs[0])
	v.settle(`"action":"reject","reason":"no route"`, jobs[1:4]...)
	pending(4)
	require.Equal(t, []string{"no route 3", "<b>malformed 1"}, mapRows(list.Groups, func(g reasonGroup) string { return fmt.Sprint(g.Reason, " ", g.Count) }))
	require.Len(t, get[deadLetterList](v, path+"?group="+list.Groups[1].ID).Letters, 1)
	require.Equal(t, 3, get[deadLetterList](v, path+"?contains=ROUTE").Total)
	require.Zero(t, get[subscriptionList](v, "subscriptions?topic=dead").Total, "looking changes nothing")

	require.Zero(t, call[deadLetterResult](v, "POST", path, `{"action":"discard","all":true,"scope":"`+nothing+`"}`).Done)
	require.Zero(t, call[deadLetterResult](v, "POST", path, `{"action":"discard","all":true,"scope":"`+get[deadLetterList](v, path+"?contains=a,b%3F").Scope+`"}`).Done)
	reader := v.as("reader", `{"grant":[{"role":"consume","topics":"*"}]}`)
	require.Equal(t, "forbidden", reader.refusal("POST", path, `{"action":"resend","all":true}`))
	resend := fmt.Sprintf(`{"action":"resend","groups":[%q],"scope":%q}`, list.Groups[0].ID, list.Scope)
	v.settle(`"action":"reject","reason":"no route"`, jobs[4])
	pending(5)
	require.Equal(t, deadLetterResult{Done: 3}, call[deadLetterResult](v, "POST", path, resend), "the one that arrived later stays")
	require.Zero(t, call[deadLetterResult](v, "POST", path, resend).Done)
	v.lease(3, "")
	pending(2)
	v.c.searchBytes = 1
	second := get[deadLetterList](v, path+"?resume="+get[deadLetterList](v, path).Next)
	require.Zero(t, call[deadLetterResult](v, "POST", path, `{"action":"discard","all":true,"scope":"`+second.Scope+`"}`).Done, "it covers one that was resent")
	v.c.searchBytes = searchBytes
	require.Equal(t, "invalid_request", v.refusal("POST", path, `{"action":"discard"}`), "an empty selection is not everything")
	require.Equal(t, 1, call[deadLetterResult](v, "POST", path, fmt.Sprintf(`{"action":"discard","ids":[%q],"limit":1}`, list.Letters[0].ID)).Done)
	pending(1)
	await(t, func() bool { return *get[highlights](v, "highlights").DeadLetters[0].DeadLetters == 1 })
	require.Equal(t, uint64(8), get[topicView](v, "topics/jobs").Records)
	v.do("DELETE", "topics/jobs", "")
	require.Zero(t, get[deadLetterList](v, path).Resendable)
	require.Zero(t, call[deadLetterResult](v, "POST", path, `{"action":"resend","all":true}`).Done)
}

func TestSingleLeasesTakeThePartitionsInTurn(t *testing.T) {
	v := openReal(t, nil)
	v.do("POST", "topics", `{"name":"jobs","partitions":4}`)
	for p := range 4 {
		record := fmt.Sprintf(`{"partition":%d,"value":"a"}`, p)
		v.do("POST", "topics/jobs/records/batch", `{"records":[`+strings.Repeat(record+",", 39)+record+`]}`)
	}
	v.do("PUT", queuePath, "{}")
	var taken [4]int
	for range 40 {
		job := v.lease(1, "")[0]
		taken[job.Partition]++
		v.settle(`"action":"ack"`, job)
	}
	t.Log(taken)
	require.GreaterOrEqual(t, slices.Min(taken[:]), 5, "%v", taken)
}

func TestWorkersCountWhileTheyHoldJobs(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs", "a", "b")
	v.do("PUT", queuePath, `{"lease_ms":600000}`)
	awaitWorkers := func(names ...string) {
		t.Helper()
		await(t, func() bool {
			s := get[subscriptionView](v, "topics/jobs/subscription?name=work")
			return slices.Equal(names, s.Consumers) && s.ConsumerCount == len(names)
		})
	}
	ann, bob := v.lease(1, `,"worker":"ann"`), v.lease(1, `,"worker":"bob"`)
	v.settle(`"action":"extend"`, bob...)
	awaitWorkers("ann", "bob")
	v.settle(`"action":"ack"`, ann...)
	awaitWorkers("bob")
	v.settle(`"action":"extend","lease_ms":100`, bob...)
	awaitWorkers()
}

func TestARevokedWorkerIsToldThatItLacksTheRight(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs", "a")
	v.do("PUT", queuePath, "{}")
	const rule = `[{"role":"consume","topics":"jobs"}]`
	worker := v.as("worker", `{"grant":`+rule+`}`)
	lease, err := worker.lease(1, "")[0].Lease.MarshalText()
	require.NoError(t, err)
	v.do("PATCH", "identities/worker", `{"revoke":`+rule+`}`)
	for range 3 {
		require.Equal(t, "forbidden", worker.refusal("POST", queuePath+"/settle", fmt.Sprintf(`{"action":"ack","leases":[%q]}`, lease)))
		require.Equal(t, "forbidden", worker.refusal("POST", queuePath+"/lease", ""))
	}
}

func TestAFullQueueAsksForARetry(t *testing.T) {
	v := openReal(t, nil)
	v.do("POST", "topics", `{"name":"jobs"}`)
	_, err := v.client.Admin().AlterTopic(t.Context(), "jobs", client.TopicChange{QueueRetention: new(true), RetentionBytes: new(uint64(1 << 20))})
	require.NoError(t, err)
	var value strings.Builder
	for range 10_000 {
		value.WriteString(rand.Text())
	}
	record := `{"value":"` + value.String() + `"}`
	await(t, func() bool { return v.refusal("POST", "topics/jobs/records", record) != "" })
	for _, key := range [][]string{nil, {"once"}} {
		v.header[idempotencyHeader] = key
		require.Equal(t, 429, v.ask("POST", "/api/v1/topics/jobs/records", record, nil))
		require.Equal(t, 429, v.ask("POST", "/api/v1/topics/jobs/records/batch", `{"records":[`+record+`]}`, nil))
	}
}
