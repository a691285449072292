package kafkadiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/differential"
	"github.com/trunkline/trunkline/internal/wait"
)

// session runs one sequence on one broker. It keeps what clients would keep, and what it needs to wait for the broker.
type session struct {
	ctx    context.Context
	conn   conn
	prefix string         // of all topics, groups and transactional IDs
	names  map[any]string // for the IDs that the broker has chosen

	topics       map[string]*topic
	producers    map[string]*producer
	transactions map[string]*transaction // the open one of each transactional ID, or nil
	groups       map[string]*group
	orphaned     bool // a topic was deleted during a transaction that had added it
	barriers     int64

	// timers holds the earliest times at which the broker may end a transaction or a member's session by itself.
	timers map[string]time.Time
	// free is set once Kafka could have chosen between different results. Nothing can be compared from then on.
	free error

	shareMembers map[string]*shareMember // nil until the share group is configured
	shareMoved   bool                    // its offsets have been altered or deleted

	now     int64 // the time of the current step in milliseconds, which is the same for both brokers
	answer  answer
	failure error // of the current step; no more requests are sent
}

func newSession(ctx context.Context, addr, prefix string, patience time.Duration) *session {
	return &session{
		ctx: ctx, conn: conn{addr: addr, clientID: "client", patience: patience}, prefix: prefix, names: map[any]string{},
		topics: map[string]*topic{}, producers: map[string]*producer{}, transactions: map[string]*transaction{},
		groups: map[string]*group{}, timers: map[string]time.Time{},
	}
}

// do runs a step, and returns once its effects are visible to all later requests.
func (s *session) do(step Step, now time.Time) answer {
	s.now, s.answer, s.failure = now.UnixMilli(), answer{}, nil
	verbs[step.Verb()](s, step)
	for name := range s.timers {
		s.checkTimer(name)
	}
	if s.failure != nil {
		return answer{differential.FailureField: s.failure.Error()}
	}
	return s.answer
}

func (s *session) startTimer(name string, millis int32) {
	if _, running := s.timers[name]; !running {
		s.timers[name] = time.UnixMilli(s.now + int64(millis))
	}
}

func (s *session) checkTimer(name string) {
	if end, running := s.timers[name]; running && !time.Now().Before(end) {
		s.free = errors.New("a timeout may have ended before the step that waits for it")
	}
}

// close removes what the sequence has left on the broker.
func (s *session) close() {
	s.failure = nil
	for id, open := range s.transactions {
		if open != nil {
			s.initProducer(Step{"init", "id=" + id})
		}
	}
	for name := range s.groups {
		s.removeGroup(name)
	}
	s.removeShareGroup()
	req := &kmsg.DeleteTopicsRequest{Version: 5, TimeoutMillis: s.timeout(), TopicNames: []string{s.prefix + barrierTopic}}
	for name := range s.topics {
		req.TopicNames = append(req.TopicNames, s.prefix+name)
	}
	s.ask(req)
	s.conn.close()
}

func (s *session) timeout() int32 { return int32(s.conn.patience.Milliseconds()) }

// transient holds the errors after which clients repeat a request, and which either broker may give at any time.
var transient = []*kerr.Error{
	kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, kerr.OffsetNotAvailable, kerr.NotController, kerr.NotEnoughReplicas,
	kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.NotCoordinator, kerr.ConcurrentTransactions,
}

// ask sends a request until it gets no transient error. After a failure, the response is empty.
func (s *session) ask(req kmsg.Request) (resp kmsg.Response) {
	resp = req.ResponseKind()
	s.until("an answer without a transient error to "+kmsg.NameForKey(req.Key()), func() bool {
		resp = req.ResponseKind()
		s.failure = s.conn.request(s.ctx, req, resp)
		return !hasTransientError(reflect.ValueOf(resp).Elem())
	})
	return resp
}

func hasTransientError(v reflect.Value) bool {
	if code := v.FieldByName("ErrorCode"); code.IsValid() &&
		slices.ContainsFunc(transient, func(e *kerr.Error) bool { return int64(e.Code) == code.Int() }) {
		return true
	}
	for _, field := range v.Fields() {
		if field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct {
			for i := range field.Len() {
				if hasTransientError(field.Index(i)) {
					return true
				}
			}
		}
	}
	return false
}

// until polls until done, and fails the step if that takes longer than the patience.
func (s *session) until(event string, done func() bool) {
	const longestPause = 250 * time.Millisecond
	end := time.Now().Add(s.conn.patience)
	for pause := 2 * time.Millisecond; s.failure == nil && !done(); pause = min(2*pause, longestPause) {
		if time.Now().After(end) || !wait.For(s.ctx, pause) {
			s.failure = cmp.Or(s.failure, fmt.Errorf("waited in vain for %s", event))
		}
	}
}

// first returns the zero value if a response lacks the element that was asked for. The comparison reports that.
func first[T any](list []T) (element T) {
	if len(list) > 0 {
		return list[0]
	}
	return element
}
