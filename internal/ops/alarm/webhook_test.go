package alarm

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

// TestWebhook: the receiver gets every event that is to bother it, in order, however often it refuses and although the watcher changes.
func TestWebhook(t *testing.T) {
	var refuse atomic.Int32
	got := make(chan notification, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if refuse.Add(-1) >= 0 || r.Header.Get("Authorization") != "Bearer s:1" {
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		var n notification
		if err := json.NewDecoder(r.Body).Decode(&n); err != nil {
			t.Error(err)
		}
		got <- n
	}))
	defer receiver.Close()
	header := filepath.Join(t.TempDir(), "header")
	require.NoError(t, os.WriteFile(header, []byte("\xef\xbb\xbfAuthorization: Bearer s:1\r\n"), 0o600))

	c := clienttest.New(t).Connect(t)
	_, err := c.Admin().CreateTopic(t.Context(), "alarms", client.TopicSpec{})
	require.NoError(t, err)
	at := time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC)
	tell := func(kind Kind, change func(*Event)) {
		at = at.Add(time.Minute)
		e := Event{Kind: kind, Time: at, Alarm: Alarm{ID: "broker/3/disk_space", Raised: at, Condition: Condition{"broker/3", "disk_space", Major, "It fills.", "Add disk."}}}
		if change != nil {
			change(&e)
		}
		text, err := json.Marshal(e)
		require.NoError(t, err)
		_, err = c.Publish(t.Context(), "alarms", client.Record{Value: text})
		require.NoError(t, err)
	}
	watch := func() (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			newSender(Webhook{receiver.URL, header}, "prod", slog.New(slog.DiscardHandler)).run(ctx, c, "alarms", 0)
		}()
		return func() { cancel(); <-done }
	}
	var last time.Time
	next := func(kind Kind, status string) notification {
		t.Helper()
		for {
			select {
			case n := <-got:
				if n.Event.Time.Equal(last) {
					continue // the sender was stopped before it had the answer
				}
				last = n.Event.Time
				require.Equal(t, kind, n.Event.Kind)
				require.Equal(t, status, n.Status)
				require.Equal(t, status, n.Alerts[0].Status)
				return n
			case <-time.After(30 * time.Second):
				require.Fail(t, "nothing was sent", kind)
			}
		}
	}

	refuse.Store(1)
	stop := watch()
	tell(Raised, nil)
	first := next(Raised, "firing")
	require.Equal(t, map[string]string{"alertname": "disk_space", "resource": "broker/3", "severity": "major", "cluster": "prod"}, first.Alerts[0].Labels)
	require.Equal(t, "Add disk.", first.Alerts[0].Annotations["description"])
	tell(Raised, nil) // of a watcher that did not know
	tell(Renewed, nil)
	tell(Changed, func(e *Event) { e.Alarm.Severity = Critical })
	changed := next(Changed, "firing")
	require.Equal(t, first.Alerts[0].Fingerprint, changed.Alerts[0].Fingerprint)
	require.Equal(t, first.Alerts[0].StartsAt, changed.Alerts[0].StartsAt)
	stop()

	tell(Shelved, func(e *Event) { e.By, e.Alarm.Shelved = "eve", &Suppression{Until: at.Add(time.Hour)} })
	tell(Cleared, nil)
	tell(Raised, nil)
	tell(Unshelved, nil)
	tell(Cleared, nil)
	defer watch()()
	next(Shelved, "resolved")
	next(Unshelved, "firing")
	require.False(t, next(Cleared, "resolved").Alerts[0].EndsAt.IsZero())
	require.Empty(t, got)
}

// TestTheLogHasNoURL: that of a chat's webhook is its secret.
func TestTheLogHasNoURL(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer receiver.Close()
	err := newSender(Webhook{URL: receiver.URL + "/secret"}, "prod", nil).post(t.Context(), nil)
	require.Error(t, err)
	require.NotContains(t, err.Error(), "secret")
}

func TestARejectedEventIsNotRetried(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "no route for "+r.URL.Path, http.StatusBadRequest)
	}))
	defer receiver.Close()
	s := newSender(Webhook{URL: receiver.URL + "/secret"}, "prod", slog.New(slog.DiscardHandler))
	require.EqualError(t, s.post(t.Context(), nil), `rejected with 400 Bad Request: "no route for ..."`)
	require.True(t, s.handle(t.Context(), Event{Kind: Raised, Alarm: Alarm{ID: "a", Condition: Condition{Severity: Major}}}))
}

func TestAWrongSecretOrURLLosesNoEvent(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusBadGateway} {
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		err := newSender(Webhook{URL: receiver.URL}, "prod", slog.New(slog.DiscardHandler)).post(t.Context(), nil)
		receiver.Close()
		require.Error(t, err)
		require.NotErrorIs(t, err, errRejected, status)
	}
}

// answering is a receiver that needs no network.
type answering struct{ status int }

func (a *answering) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: a.status, Status: fmt.Sprint(a.status), Body: http.NoBody}, nil
}

func TestSkippedEventsAreReportedUntilOneIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		receiver, reports := &answering{http.StatusBadRequest}, make(chan string, 10)
		s := newSender(Webhook{URL: "http://receiver.invalid"}, "prod", slog.New(slog.DiscardHandler))
		s.httpClient.Transport = receiver
		s.onSkipped = func(subscription string, n int, why string) { reports <- fmt.Sprintln(subscription, n, why) }
		go s.remind(t.Context())
		raise := func(id string) {
			require.True(t, s.handle(t.Context(), Event{Kind: Raised, Alarm: Alarm{ID: id, Condition: Condition{Type: id, Severity: Major}}}))
		}
		raise(string(protocol.ProblemAlarmsSkipped))
		require.Empty(t, reports, "the alarm must not cause itself")
		raise("a")
		require.Contains(t, <-reports, "webhook 1 a raised: rejected with 400")
		require.Contains(t, <-reports, "webhook 0 a raised: rejected with 400")
		receiver.status = http.StatusOK
		raise("b")
		time.Sleep(time.Hour)
		require.Empty(t, reports)
	})
}

func TestMissingWorkersRaiseNoAlarm(t *testing.T) {
	require.Empty(t, rootCauses([]health.Finding{{Code: string(protocol.ProblemNoWorkers), Resource: "subscription/jobs/nightly"}}, nil))
}
