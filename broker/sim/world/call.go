package world

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/stream"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// verbs has the function that performs each step of package plan.
var verbs map[string]func(*call) error

func init() { // The functions refer to the table.
	verbs = map[string]func(*call) error{
		"wait": func(c *call) error { time.Sleep(c.Duration("for")); return nil },

		"publish": (*call).publish, "publish-twice": (*call).publishTwice, "read": (*call).read, "subscribe": (*call).subscribe,
		"follow":     (*call).follow,
		"kafka-work": (*call).kafkaWork, "kafka-move-work": (*call).kafkaMoveWork,
		"work": (*call).work, "lease": (*call).lease, "cancel": (*call).changeJob, "reschedule": (*call).changeJob,
		"cancel-key": (*call).cancelKey,
		"wake":       (*call).wake, "resend": (*call).resend, "count-jobs": (*call).countJobs, "trace": (*call).trace,
		"put": (*call).put, "delete": (*call).put, "get": (*call).get, "list": (*call).list, "watch": (*call).watch,
		"session": (*call).session, "lock": (*call).lock, "misplace": (*call).misplace,
		"put-object": (*call).putObject, "get-object": (*call).getObject, "delete-object": (*call).deleteObject,
		"contend": (*call).contend, "delete-prefix": (*call).deletePrefix,
		"transact": (*call).transact, "transact-series": (*call).transactSeries, "count": (*call).count, "window": (*call).window,
		"regroup": (*call).regroup, "tally": (*call).tally, "delete-state": (*call).deleteState,
		"sift": (*call).sift, "misfits": (*call).misfits,

		"kafka-produce": (*call).kafkaProduce, "kafka-transact": (*call).kafkaTransact, "kafka-copy": (*call).kafkaCopy,
		"kafka-consume": (*call).kafkaConsume, "kafka-read": (*call).kafkaRead, "kafka-configure": (*call).kafkaConfigure,
		"kafka-inspect": (*call).kafkaInspect, "kafka-forget": (*call).kafkaForget, "purge": (*call).purge, "kafka-reassign": (*call).kafkaReassign,
		"kafka-overtake": (*call).kafkaOvertake, "kafka-search": (*call).kafkaSearch,
		"kafka-switch-compaction": (*call).switchCompaction,

		"http-publish": (*call).httpPublish, "http-reuse-key": (*call).httpReuseKey, "http-lease": (*call).httpLease,
		"http-cancel": (*call).httpCancel, "http-get": (*call).httpGet, "http-list": (*call).httpList,

		"mqtt-connect": (*call).mqttConnect, "mqtt-subscribe": (*call).mqttSubscribe, "mqtt-unsubscribe": (*call).mqttUnsubscribe,
		"mqtt-publish": (*call).mqttPublish, "mqtt-drop": (*call).mqttDrop, "mqtt-close": (*call).mqttClose,
		"mqtt-share": (*call).mqttShare, "mqtt-visit": (*call).mqttVisit, "mqtt-service": (*call).mqttService,

		"create": (*call).create, "grow": (*call).grow, "alter": (*call).alter, "recreate": (*call).recreate,
		"seek": (*call).seek, "unsubscribe": (*call).unsubscribe, "export": (*call).export, "inspect": (*call).inspect,
		"import-log": (*call).importLog, "set-policy": (*call).setPolicy, "kafka-share-group": (*call).kafkaShareGroup,
		"health": (*call).health, "disconnect": (*call).disconnect, "abort-transactions": (*call).abortTransactions,
		"revoke": (*call).revoke, "grant": (*call).grant, "quota": (*call).quota, "create-own": (*call).createOwn,
		"change-password": (*call).changePassword, "console": (*call).console, "kafka-acls": (*call).kafkaACLs,
		"intrude": (*call).intrude, "select-keys": (*call).selectKeys,

		"drain": (*call).drain, "restart": (*call).restart, "join": (*call).join, "decommission": (*call).decommission, "scale": (*call).scale,
		"crash": (*call).crash, "cut": (*call).cut, "delay": (*call).delay, "fill": (*call).fill, "vanish": (*call).vanish,
		"wipe": (*call).wipe, "lose-majority": (*call).loseMajority, "firewall": (*call).firewall,
		"set-clock": (*call).setClock, "set-app-clock": (*call).setAppClock, "set-time-server": (*call).setTimeServer,
		"pause": (*call).pauseBrokers, "pause-app": (*call).pauseApp, "clone": (*call).clone, "relocate": (*call).relocate,
		"search-disks": (*call).searchDisks, "misbehave": (*call).misbehave, "block-tcp": (*call).blockTCP,

		"store": (*call).breakStore, "drill": (*call).restoreCopy, "switch-over": (*call).switchOver, "fail-over": (*call).failOver,
		"rewind": (*call).failOver, "crash-standby": (*call).crashStandby, "keep-transacting": (*call).keepTransacting,
		"dismiss": (*call).dismiss,

		// These run only after the plan.
		"mqtt-retained": (*call).readRetained, "read-outputs": (*call).readOutputs, "verify": (*call).verify,
		"read-events": (*call).readConnectionEvents, "delete-rogue-topics": (*call).deleteRogueTopics, "inventory": (*call).takeInventory,
		"finish-forwarded": (*call).finishForwarded,
	}
}

// Performs reports whether a verb has a function.
func Performs(verb string) bool { return verbs[verb] != nil }

// call is a step that is being performed.
type call struct {
	*world
	plan.Step
	ctx    context.Context // ends when the application vanishes, or a final consumer must stop
	record *model.Call
	app    *app   // nil for the operator and the environment
	topic  *topic // nil if the step names none
	final  bool   // it runs after the plan

	httpRequests int // how many it has sent
}

var (
	// errNothingToDo keeps a step out of the history.
	errNothingToDo = errors.New("nothing to do")
	// errWrong is wrapped by the error for an answer that no fault can justify.
	errWrong = errors.New("wrong answer")
)

// perform runs a step and records its result.
func (w *world) perform(ctx context.Context, s plan.Step, final bool) {
	if s.Has("at") {
		var passed bool
		if s, passed = w.awaitPoint(s); !passed {
			return
		}
	}
	c := &call{world: w, Step: s, ctx: ctx, final: final, topic: w.topic(s.Text("topic"))}
	c.record = &model.Call{Client: clientOf(s), Span: w.open(), Verb: s.Verb, Topic: s.Text("topic"), Also: s.Text("also"), Final: final}
	if s.Has("topic") && c.topic == nil && s.Verb != "create" || s.Needs() != "" && !w.config.Has(s.Needs()) {
		return
	}
	if s.Has("app") {
		c.app = w.application(s.Text("app"))
		c.app.adoptGoroutine()
		var cancel context.CancelFunc
		c.ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(c.app.ctx, cancel)()
	}
	w.update(func() { w.history.Calls = append(w.history.Calls, c.record) })
	w.tracef("%v", s)
	err := c.run()
	if err != nil {
		w.tracef("%v: %v", s, err)
		noteCode(err)
	}
	w.update(func() {
		if c.record.To = w.now(); errors.Is(err, errNothingToDo) {
			w.history.Calls = slices.DeleteFunc(w.history.Calls, func(other *model.Call) bool { return other == c.record })
		} else if err != nil {
			c.record.Failure, c.record.Error = classify(err), err.Error()
			c.record.AtLogin = isAny(err, errLogin, code(protocol.CodeTooManyConns))
			c.record.Invalid, c.record.MayBeOutage = c.isInvalid(err), errors.Is(err, refusal(packet.ServerUnavailable))
		}
	})
}

func clientOf(s plan.Step) model.Client {
	c := model.Client{App: cmp.Or(s.Text("app"), "the operator"), Tenant: strings.TrimRight(s.Text("app"), "0123456789"), Via: model.Native}
	switch {
	case strings.HasPrefix(s.Verb, "kafka-") || s.Verb == "purge" || s.Has("kafka"):
		c.Via = model.Kafka
	case strings.HasPrefix(s.Verb, "mqtt-"):
		c.Via = model.MQTT
	case strings.HasPrefix(s.Verb, "http-"):
		c.Via = model.HTTP
	}
	return c
}

// request returns the context for one request.
func (c *call) request() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.ctx, patience)
}

// lifetime returns the context of a step that runs for a while. A final one runs until it is stopped.
func (c *call) lifetime() (context.Context, context.CancelFunc) {
	if c.final {
		return context.WithCancel(c.ctx)
	}
	return context.WithTimeout(c.ctx, c.Duration("for"))
}

// pause sleeps for the duration in an argument, and reports whether the application is still running.
func (c *call) pause(arg string) bool {
	return (c.Duration(arg) == 0 || wait.For(c.ctx, c.Duration(arg))) && c.ctx.Err() == nil
}

// closing closes a handle even if the step's time is over.
func closing(handle interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_ = handle.Close(ctx) // The history has the outcome of everything that was still under way.
}

// excuse counts a use of an allowance for something that the history does not show.
func (w *world) excuse(a *model.Allowance) {
	w.update(func() { w.history.Excused = append(w.history.Excused, a.Name) })
}

// unless returns nil for the errors that are ordinary answers.
func unless(err error, answers ...error) error {
	noteCode(err)
	if isAny(err, answers...) {
		return nil
	}
	return err
}

// untilEnd returns nil for an error that only says that a step's time is over.
func untilEnd(ctx context.Context, err error) error {
	if ctx.Err() != nil && isAny(err, context.DeadlineExceeded, context.Canceled) {
		return nil
	}
	return err
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

func code(c protocol.Code) error { return &protocol.Error{Code: c} }

// failures classifies the errors of all protocols. The first match counts.
var failures = []struct {
	model.Failure
	errors []error
}{
	{model.Wrong, []error{errWrong}},
	{model.Mismatch, []error{stream.ErrMismatch}},
	{model.DataLost, []error{client.ErrDataLost}},
	{model.Timeout, []error{context.DeadlineExceeded, context.Canceled, kgo.ErrRecordTimeout, kerr.RequestTimedOut, client.ErrBusy}},
	{model.Closed, []error{errConnectionClosed, io.EOF}},
	{model.Forbidden, []error{
		client.ErrForbidden, client.ErrUnauthorized, kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed,
		kerr.ClusterAuthorizationFailed, refusal(packet.NotAuthorised),
	}},
	{model.NoTopic, []error{client.ErrTopicNotFound, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID}},
	{model.NoPartition, []error{client.ErrPartitionUnknown}},
	{model.Full, []error{client.ErrLimitExceeded, code(protocol.CodeTooManyConns), kerr.PolicyViolation, refusal(packet.QuotaExceeded)}},
	{model.TooLarge, []error{client.ErrRecordTooLarge, kerr.MessageTooLarge, refusal(packet.PacketTooLarge), refusal(packet.ImplementationError)}},
	{model.Aborted, []error{
		code(protocol.CodeTransactionAborted), client.ErrSessionEnded, client.ErrLockLost, kerr.ProducerFenced, kerr.InvalidProducerEpoch,
		kerr.InvalidTxnState,
	}},
	{model.SnapshotLost, []error{client.ErrSnapshotLost, client.ErrObjectChanged}},
	{model.DiskFull, []error{code(protocol.CodeDiskReserve)}},
	{model.FewBrokers, []error{code(protocol.CodeTooManyReplicas), kerr.InvalidReplicationFactor}},
	{model.BadTimestamp, []error{kerr.InvalidTimestamp}},
	{model.NoLeader, []error{kerr.LeaderNotAvailable}},
}

func classify(err error) model.Failure {
	for _, f := range failures {
		if isAny(err, f.errors...) {
			return f.Failure
		}
	}
	if _, ok := errors.AsType[*kgo.ErrDataLoss](err); ok {
		return model.BeyondEnd
	}
	return model.Other
}

// isInvalid reports whether an error says that a request has failed its validation. An operator's command can also be
// invalid because a fault has made the client repeat it, and an HTTP body because a fault has cut it short.
func (c *call) isInvalid(err error) bool {
	if c.record.Via == model.HTTP {
		return errors.Is(err, code(protocol.CodeInvalidRequest)) && !strings.Contains(err.Error(), "invalid body")
	}
	return c.app != nil && errors.Is(err, kerr.InvalidRequest) || errors.Is(err, refusal(packet.TopicNameInvalid)) ||
		isAny(err, kerr.InvalidRecord, kerr.InvalidTopicException, kerr.InvalidRequiredAcks, kerr.InvalidGroupID)
}
