package plan

import (
	"slices"
	"strings"
)

// scene is a short series of steps that leads to a rare path, which independent steps seldom do. Its templates are those
// of an action, with these additions:
//
//	a|b ...      a step with one of these verbs
//	at=a|b ...   the place of one of the strikes, which waits until a broker passes one of these failpoints
//	... at=a     a particular fault that waits for a failpoint
//
// All steps have the same topic, key and application. The value $other stands for a second application, and $guest for
// one of the other tenant.
type scene struct {
	area  string
	steps []string
}

const (
	otherOnLog    = " app=$other topic=$log,queue"
	onBucket      = " app=$app topic=$bucket"
	otherOnBucket = " app=$other topic=$bucket"
	series        = " key=$key spread? count=5|12 pause=10ms|300ms"
	few           = " key=$key spread? count=2|5"
	withAnother   = " key=$key also=$log,queue,bucket,table"
	worker        = "work" + onLog + " for=10s concurrency?=2|8 prefetch?=1|4 &"
	login         = "mqtt-connect" + onLog + " key=$key broker=$broker"

	atBatch    = "at=beforeBatchAnswer skip?=1|3"
	atCommand  = "at=beforeCommandAnswer skip?=1|3"
	atWrite    = "at=beforePropose|afterProposeBeforeCommit|beforeJournalSync|beforeBatchAnswer|beforeBatchAnswer skip?=1|3"
	atDecision = "at=afterTransactionDecision|afterTransactionMarker skip?=1|2"
	atCommit   = "at=afterTransactionPrepare|afterTransactionDecision|afterTransactionMarker skip?=1|2"
	atMove     = "at=afterPlanStep|beforeMoveStep|afterMoveStep|midLeaderTransfer skip?=1|2"
	atRecovery = "at=afterEpochClaim|afterEpochClaim|beforeCoordinatorLoad|midSnapshotSend|beforeSnapshotInstall|afterSnapshotCheckpoint"
)

var scenes = []scene{
	{"", []string{"subscribe|follow" + otherOnLog + " for=10s &", atWrite, "publish" + onLog + series + " named? receipt?"}},
	{"", []string{ // A leader is replaced while it has a write, and resumes before it has given that up.
		"wait for=300ms", "pause broker=$broker for=1s at=beforeDispatch skip?=1", "publish" + onLog + series + " named?", "wait for=1s",
	}},
	{"", []string{ // A fault strikes a partition that falls asleep or wakes.
		"publish" + onLog + few, "at=replicaAsleep|replicaWoken skip?=1|2", "wait for=4s", "publish" + onLog + few, "read" + onLog,
	}},
	{"", []string{ // A partition is used and sleeps again while a broker is away.
		"publish" + onLog + few, "wait for=4s", "crash broker=$broker for=8s|25s &", "wait for=2s", "publish" + onLog + few, "wait for=8s",
	}},
	{"log", []string{ // A producer is replaced while it reconnects.
		"publish" + onLog + " key=$key spread? count=12 pause=100ms named &", "delay broker=$broker for=3s by=150ms at=beforeBatchAnswer",
		"wait for=500ms", "disconnect app=$app &", "wait for=50ms", "publish" + onLog + " key=$key named",
	}},
	{"log", []string{ // A subscriber is replaced while it handles a message.
		"subscribe" + onLog + " for=10s slow=200ms &", "pause-app app=$app for=3s at=beforeBatchAnswer skip=1|3",
		"publish" + otherOnLog + " key=$key spread? count=5 pause=100ms", "subscribe" + otherOnLog + " for=10s slow=1h &", "wait for=4s",
	}},
	{"", []string{ // A topic grows while a subscription has no consumer. Broker 1 usually leads the metadata.
		"subscribe" + onLog + " for=2s", "cut broker=$broker for=3s what=both peer=1 at=afterEpochClaim", "grow topic=$log,queue",
		"publish" + onLog + " key=$key spread count=5", "subscribe" + onLog + " for=10s from-latest &",
	}},
	{"log", []string{
		"at=beforeRoll|afterBulkBeforeRound|beforeSegWrite skip?=1|3",
		"publish" + onLog + " key=$key count=20 size=8K", "read" + onLog,
	}},
	{"log", []string{"crash broker=$broker|all for=300ms power at=beforeJournalSync skip?=1", "publish" + onLog + few + " size=500|8K"}},
	{"log", []string{"publish-twice" + onLog + " key=$key after=1ms|4s &", atBatch, "publish" + onLog + series + " named"}},

	{"queue", []string{
		worker, "at=beforeOutboxSend|afterOutboxSend", "publish" + onLog + few + " receipt job?=reject|poison", "wait for=1s|4s",
		"resend app=$app",
	}},
	{"queue", []string{
		"publish" + onLog + " key=$key spread count=5 job=slow|fail|park", worker, "grow topic=$log,queue",
		"publish" + onLog + " key=$key spread count=3",
	}},
	{"queue", []string{atCommand, worker, "publish" + onLog + series + " job=slow|later|fail|poison", "count-jobs" + onLog}},
	{"queue", []string{
		worker, "publish" + otherOnLog + few + " job=slow|stuck receipt?", "wait for=300ms", "vanish app=$app silently?",
		"at=jobLeaseExpired",
		"work" + otherOnLog + " for=10s &", "wait for=4s",
	}},
	{"queue", []string{
		worker, "publish" + onLog + few + " delay=2s|8s receipt?", "at=jobCancelled|jobRescheduled|beforeCommandAnswer",
		"reschedule" + onLog + " back=0|1 delay=100ms|2s|5s", "cancel" + onLog + " back=0|1 everywhere?",
	}},
	{"queue", []string{ // A new leader takes over jobs that wait for their times.
		worker, "publish" + onLog + " key=$key count=2|5 job=later", "publish" + onLog + " key=$key delay=1h",
		"reschedule" + onLog + " back=0 delay=8s", "at=beforeBatchAnswer", "publish" + onLog + " key=$key", "wait for=4s",
	}},
	{"queue", []string{
		worker, "publish" + onLog + " key=$key delay=1h", "wait for=300ms", "at=beforeCommandAnswer|jobRescheduled",
		"reschedule" + onLog + " back=0 delay=8s", "wait for=300ms", "restart broker=all for=300ms",
	}},
	{"queue", []string{ // A replay passes a cancelled job.
		"work app=$app topic=$log for=10s &", "publish app=$app topic=$log key=$key delay=1s", "cancel app=$app topic=$log back=0",
		"wait for=1s", "seek topic=$log group=work to=earliest force",
	}},
	{"queue", []string{ // Backlogs wait for subscriptions that have no consumers.
		"subscribe app=$other topic=$queue for=1ms slow=1h", "publish app=$app topic=$queue" + few, "work app=$app topic=$queue for=2s",
		"publish app=$app topic=$queue key=$key count=2|5", atCommand, "seek topic=$queue group=work to=latest|latest|forward force?",
	}},
	{"queue", []string{worker, "publish" + onLog + " key=$key count=2|5 job=park", "at=parkedKeyWoken", "wake" + onLog + " key=$key"}},
	{"queue", []string{
		"at=jobExpired", "work" + onLog + " for=10s prefetch=1 &", "publish" + onLog + few + " job=slow|later expires=1s receipt?",
	}},
	{"queue", []string{
		worker, "publish" + onLog + series + " job?=slow|later receipt expires=1s|1s|1h", "wait for=1ms|1s|4s", atCommand,
		"seek topic=$log,queue group=work to=earliest|latest|forward|back force",
	}},
	{"queue", []string{
		"work app=$app topic=$queue for=10s concurrency=2 &", "crash broker=$broker for=300ms power? at=midSegmentSwap",
		"publish app=$app topic=$queue key=$key spread count=20 size=8K delay=8s|1h only-first", "wait for=4s",
	}},

	{"keys", []string{
		"watch" + onKeys + " for=10s resume? &", atWrite, "put" + onKeys + series + " ttl?=1s|5s if?=absent|unchanged",
		"get" + onKeys + " key=$key at-expiry?",
	}},
	{"keys", []string{
		"lock" + onBucket + " hold=2s key?=$key &", "session" + onBucket + " key=$key hold=6s &", atCommand,
		"lock" + otherOnBucket + " hold=10ms|2s key?=$key", "get" + otherOnBucket + " key=$key",
	}},
	{"keys", []string{
		"lock" + onBucket + " hold=2s key?=$key &", "session" + onBucket + " key=$key hold=6s &", "wait for=300ms",
		"vanish app=$app silently?",
		"at=keyLeaseExpired", "lock" + otherOnBucket + " hold=10ms", "get" + otherOnBucket + " key=$key",
	}},
	{"keys", []string{
		atBatch, "put" + onKeys + " key=$key spread? count=20 size=500|8K ttl?=1s", "delete" + onKeys + " key=$key", "wait for=1s|4s",
		"list" + onKeys + " values",
	}},
	{"keys", []string{
		"put-object" + onBucket + " size=50K|200K", "get-object" + otherOnBucket + " pause=3s &", atBatch,
		"put-object" + onBucket + " size=50K|200K count=2", "get-object" + onBucket,
	}},
	{"keys", []string{
		"put" + onBucket + " key=$key distinct count=20 size=30K", "list" + otherOnBucket + " values pause=300ms|1s &", atBatch,
		"put" + onBucket + " key=$key distinct count=20",
	}},
	{"keys", []string{"put" + onBucket + " key=$key", atBatch, "put" + onBucket + " key=$key count=5 pause=10ms if=absent"}},
	{"keys", []string{ // The reader is on the side of the old leader, and the writer finds the new one.
		"put" + onKeys + " key=$key", "get" + onKeys + " key=$key count=120 pause=10ms &", "wait for=300ms",
		"cut broker=$broker for=3s what=both with=$app at=beforeBatchAnswer",
		"put app=$other topic=$bucket,table key=$key count=5 pause=10ms",
	}},
	{"keys", []string{ // The pause is shorter than the time to live of the sessions.
		"lock" + onBucket + " hold=2s key?=$key &", "session" + onBucket + " key=$key hold=6s &", "wait for=300ms",
		"pause-app app=$app for=1s at=beforeBatchAnswer", "put" + otherOnBucket + " key=k1", "lock" + otherOnBucket + " hold=10ms",
	}},
	{"keys", []string{
		"alter topic=$bucket lag=100ms tombstones=1s|10s", "put" + onBucket + " key=$key spread count=3",
		"watch" + otherOnBucket + " for=5s away=3s resume &", "wait for=300ms", "delete" + onBucket + " key=k1",
		"put" + onBucket + " key=k2", "put" + onBucket + " key=k3", "wait for=5s",
	}},
	{"kafka", []string{ // Retention removes a key's older record before compaction does.
		"alter topic=$table retention=3s segment-age=1s lag=2s", "put app=$app topic=$table key=$key", "wait for=2s",
		"put app=$app topic=$table key=$key", "get app=$app topic=$table key=$key count=10 pause=300ms",
	}},
	{"transactions", []string{ // A key that no other step writes expires while a transaction depends on it.
		"transact" + onBucket + withAnother, "put" + onBucket + " key=k7 ttl=1s", "at=afterTransactionDecision",
		"transact" + onBucket + withAnother + " guard=k7 before-expiry=1ms|50ms", "get" + onBucket + " key=k7 at-expiry",
	}},

	{"transactions", []string{"subscribe" + onAny + " for=10s &", atCommit, "transact-series" + onAny + withAnother + " read? times=3"}},
	{"transactions", []string{ // A coordinator is replaced before it has recorded a transaction that partitions have prepared.
		"transact" + onAny + withAnother, "pause broker=$broker for=3s at=beforePropose", "transact-series" + onAny + withAnother + " times=3",
	}},
	{"transactions", []string{atCommit, "contend" + onAny + withAnother + " callers=3 read hold=10ms|200ms", "read" + onAny}},
	{"transactions", []string{worker, atCommit, "publish" + onLog + series + " job=transact receipt?"}},
	{"streams", []string{"count|window|regroup|tally|sift" + onLog + " for=10s &", atCommit, "publish" + otherOnLog + series}},
	{"streams", []string{
		"publish" + otherOnLog + few + " job=poison only-first", "count" + onLog + " for=2s", "publish" + otherOnLog + few,
		"seek topic=$log,queue group=count to=earliest|back force", atCommit, "count" + onLog + " for=2s &",
	}},

	{"kafka", []string{"kafka-consume" + onAny + " for=10s assignor?=uniform &", atWrite, "kafka-produce" + onAny + series}},
	{"kafka", []string{atDecision, "kafka-transact" + onAny + withAnother + " times=3 abort? classic?", "kafka-read" + onAny}},
	{"kafka", []string{
		"kafka-transact" + onAny + withAnother + " count=2 hold=3s|9s classic? &", atBatch, "kafka-produce" + onAny + series,
	}},
	{"kafka", []string{atDecision, "kafka-transact" + onAny + withAnother + " count?=2 classic? fenced", "kafka-read" + onAny}},
	{"kafka", []string{
		"kafka-produce" + onAny + steady + " &", "at=afterGroupAssignment|beforeCommandAnswer",
		"kafka-consume" + onAny + " for=10s second=classic|uniform|range &", "wait for=4s",
	}},
	{"kafka", []string{
		atDecision, "kafka-transact" + onLog + " key=$key count=3 times=3|10|10 abort classic?", "read|kafka-read" + onLog,
		"purge topic=$log,queue keep=2|3", "read|kafka-read" + onLog,
	}},
	{"kafka", []string{
		"subscribe|follow" + otherOnLog + " for=10s &", "restart broker=all for=300ms at=beforeBatchAnswer",
		"kafka-transact" + onLog + " key=$key count=2 hold=6s|9s midway classic? &", "wait for=4s", "read" + otherOnLog + " nearest?",
	}},
	{"kafka", []string{
		"kafka-consume" + onLog + " for=20s slow=12s &", "kafka-produce" + onLog + few, "wait for=4s",
		"kafka-consume" + otherOnLog + " for=10s &",
	}},
	{"kafka", []string{
		"kafka-copy" + onLog + " for=10s classic? assignor?=uniform &", atDecision, "kafka-produce" + otherOnLog + series,
	}},
	{"kafka", []string{
		"kafka-work" + onLog + " for=10s records=1|5 late? &", atCommand,
		"publish" + otherOnLog + series + " job?=fail|reject|slow receipt?",
	}},

	{"mqtt", []string{
		"mqtt-subscribe" + onLog + " qos=2", "at=beforeDeliveryRelease skip?=1|3",
		"mqtt-publish" + otherOnLog + series + " qos=2 retain?", login,
	}},
	{"mqtt", []string{
		"vanish app=$app at=beforeSessionForward", "mqtt-publish" + onLog + few + " qos=2", login,
		"mqtt-subscribe" + otherOnLog + " qos=1|2", "mqtt-unsubscribe" + otherOnLog,
		"at=beforeSessionForward|beforeSessionForward|afterSessionForward|afterSessionForward|beforeReleaseSave skip?=1",
		"mqtt-publish" + onLog + series + " qos=2 retain?", login,
	}},
	{"mqtt", []string{ // The device's own broker passes the failpoint.
		"mqtt-publish" + onLog + steady + " qos=1 retain? &", "cut broker=$broker for=8s what=both|out at=beforeReleaseSave",
		"mqtt-publish" + onLog + " key=$key qos=2 &", "wait for=1s", login, "mqtt-publish" + onLog + few + " qos=1 retain?",
	}},
	{"mqtt", []string{
		login + " will retain?", "mqtt-connect" + otherOnLog + " key=$key broker=$broker will",
		"restart broker=all for=300ms|3s", "wait for=4s",
		login + " clean?", "mqtt-connect" + otherOnLog + " key=$key broker=$broker",
	}},
	{"mqtt", []string{
		"mqtt-subscribe" + otherOnLog + " qos=1|2", login + " will retain? v3?",
		"at=beforeWillPublish|beforeSessionForward|afterSessionForward", "mqtt-drop|mqtt-drop|mqtt-close|vanish app=$app",
		login + " clean?",
	}},
	{"mqtt", []string{
		"at=beforeRetainedCopy|afterRetainedCopy skip?=1", "mqtt-publish" + onLog + series + " qos=1|2 retain",
		"mqtt-subscribe" + otherOnLog + " qos=1",
	}},
	{"mqtt", []string{
		worker, "mqtt-subscribe" + onLog + " qos=1|2", "publish" + otherOnLog + few + " delay=1s|3s relative?",
		"cancel" + otherOnLog + " back=0|1 everywhere?", "wait for=1s|4s",
	}},
	{"mqtt", []string{
		"mqtt-subscribe" + onLog + " qos=1|2", "mqtt-publish" + otherOnLog + steady + " qos=1|2 &", "wait for=300ms",
		"mqtt-drop app=$app",
		"wait for=50ms|1s", "at=deliveryResent|sessionTakenOver", login + " resubscribe?",
	}},
	{"mqtt", []string{
		"mqtt-subscribe" + onLog + " qos=1|2", "mqtt-share" + onLog + " for=10s &", "mqtt-unsubscribe" + onLog, atCommand,
		"mqtt-publish" + otherOnLog + series + " qos=1",
	}},

	{"http", []string{atWrite, "http-publish" + onLog + " broker=$broker key=$key spread? count=5 receipt? repeat=1ms|4s"}},
	{"http", []string{
		worker, "publish" + onLog + series + " job=slow", atCommand,
		"http-lease" + otherOnLog + " broker=$broker max=1|10 times=4 then=ack|retry|reject hold?=100ms",
	}},
	{"http", []string{"publish" + onLog + series, "http-lease" + otherOnLog + " broker=$broker max=10|100 times=4 then=nothing"}},
	{"http", []string{
		"publish" + onLog + " key=$key spread? count=20 size=8K|30K|30K", "quota tenant=$tenant for=8s|25s bytes=2K &", "wait for=1s",
		"http-lease" + otherOnLog + " broker=$broker max=1|5 times=30 then=ack|retry hold=100ms &",
		"http-publish" + onLog + " broker=$broker key=$key count=5|20|20 size=8K|30K &",
	}},

	{"tenants", []string{
		"quota tenant=$tenant for=3s partitions=4|8|8 &", "wait for=1500ms", "create-own app=$app partitions=1|1|4 grow=8",
	}},
	{"tenants", []string{
		"grant topic=$log,queue role=consume for=1s &", "wait for=300ms", "follow app=$guest topic=$log,queue for=10s &",
		"publish" + onLog + " key=$key spread? count=12 pause=300ms",
	}},

	{"operator", []string{"publish" + onLog + series + " &", "at=midReplicaDeletion|afterEpochClaim", "recreate topic=$log,queue"}},
	{"operator", []string{"publish" + onLog + series + " &", "at=afterEpochClaim", "grow topic=$log,queue"}},
	{"operator", []string{"publish" + onLog + steady + " &", atMove, "alter topic=$log,queue replicas=1|3"}},
	{"brokers", []string{"publish" + onLog + steady + " &", atMove, "decommission broker=$broker &"}},
}

// strikes are the faults of a scene. Each acts on the broker that passes the failpoint, or on the scene's application.
var strikes = []action{
	{"", 7, "crash broker=$broker for=300ms|3s|8s power? &"},
	{"", 2, "crash broker=all for=300ms power? &"},
	{"", 3, "cut broker=$broker for=3s|8s what=both|both|in|out|port|clients &"},
	{"", 2, "pause broker=$broker for=3s|8s &"},
	{"", 1, "pause-app app=$app for=3s|8s &"},
	{"", 1, "delay broker=$broker for=3s|8s by=150ms &"},
	{"", 1, "restart broker=$broker for=300ms|3s &"},
	{"", 1, "wipe broker=$broker for=300ms &"},
	{"", 1, "vanish app=$app silently? &"},
	{"", 1, "disconnect app=$app &"},
}

// scenesFor chooses some scenes of the world's areas.
func (g *generator) scenesFor(count int) (chosen []scene) {
	possible := slices.DeleteFunc(slices.Clone(scenes), func(s scene) bool { return s.area != "" && !g.switches[s.area] })
	for range count {
		chosen = append(chosen, pick(g, possible...))
	}
	return chosen
}

// kinds returns the kinds of topics that all steps of a scene can use.
func (s scene) kinds() []string {
	kinds := []string{"log", "queue", "bucket", "table"}
	for _, template := range s.steps {
		if usable := kindsOf(template); usable != nil {
			kinds = slices.DeleteFunc(kinds, func(kind string) bool { return !slices.Contains(usable, kind) })
		}
	}
	return kinds
}

// play returns the steps of a scene, or none if the world has no suitable topic.
func (g *generator) play(sc scene, withFault bool) (steps Plan) {
	if g.topic(sc.kinds()) == "" {
		return nil
	}
	g.recent("$app", "1", "2", "3")
	g.recent("$key", "k1", "k2", "k3")
	g.inScene = true
	defer func() { g.inScene = false }()
	for _, template := range sc.steps {
		verbs, args, _ := strings.Cut(template, " ")
		if !strings.Contains(" "+template, " at=") {
			s, _ := g.step(pick(g, strings.Split(verbs, "|")...) + " " + args)
			steps = append(steps, s)
			continue
		}
		if len(steps) > 0 { // The earlier steps get under way.
			pause, _ := g.step("wait for=1ms|50ms|300ms")
			steps = append(steps, pause)
		}
		if withFault {
			steps = append(steps, g.strike(template))
			if g.chance(20) { // A second fault interrupts the recovery from the first.
				steps = append(steps, g.strike(atRecovery))
			}
		}
	}
	return steps
}

// strike returns a fault that waits for a failpoint.
func (g *generator) strike(template string) Step {
	if strings.HasPrefix(template, "at=") {
		template = strings.TrimSuffix(pick(g, byWeight(strikes)...).template, "&") + template
	}
	s, _ := g.step(template + " &")
	return s
}
