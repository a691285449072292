package plan

// action is the template of a step. Its words after the verb are:
//
//	name=a|b     an argument with one of these values
//	name?=a|b    the same, but optional
//	name?        an optional flag
//	&            the step always runs in the background
//
// The values $app, $tenant, $key and $broker stand for one of the world's. A value such as $log,queue stands for a topic
// of one of these kinds. The tenants are acme and bolt, their applications have names such as acme1, and their topics
// such as acme.t1. A step that names a retired broker applies to the next one, and a topic gets at most as many replicas
// as there are brokers.
type action struct {
	area     string
	weight   int
	template string
}

// The kinds of topics are log, queue (a log with queue retention), bucket, and table (a compacted topic that was
// created through Kafka's protocol).
const (
	onLog   = " app=$app topic=$log,queue"
	onKeys  = " app=$app topic=$bucket,table"
	onAny   = " app=$app topic=$log,queue,bucket,table"
	anyOne  = " topic=$log,queue,bucket,table"
	burst   = " key=$key spread? count?=2|5|20 pause?=10ms|300ms size?=500|8K|30K|max"
	running = " for=2s|10s|30s"
	lasting = " for=300ms|3s|8s|25s"
	seekTo  = " to=earliest|latest|time|forward|back|offset-0 force?" + slips
	pausing = " for=300ms|3s|8s|14s|25s &"
)

const overHTTP = " broker=$broker key=$key spread? count?=2|5|20 size?=500|8K|30K|max"

// slips are the mistakes of a command for a subscription. With typo, the operator first mistypes that argument. With twice,
// the operator repeats the command. Some verbs also have stale, with which the operator first acts on an outdated fact.
const slips = " typo?=topic|group twice?"

// clusterTemplate has the settings of the brokers. The generator adds the listeners that the world needs.
const clusterTemplate = "cluster brokers=1|1|1|2|2|3|3|3|3|3|3|3|3|4|5 seeds? tcp? zones? leader-zone? large-records? small-caches? " +
	"streams?=64 repair-after?=2s|10s rebalance-delay?=1ms|1s access? passwords? kafka? mqtt? small-budgets? listeners? slow-disk? " +
	"bulk-from?=500|8K http? receipts-identity? least-rights? raft-log?=8|20 history-on-disk? evict-streams? " +
	"sleep-after?=1s|1s|3s begin-asleep?"

// topicTemplates create the topics, by kind.
var topicTemplates = map[string]string{
	"log":    "create" + shape + policy + " retention?=3s|20s limit=0|0|128K|512K murmur2? fnv1a? append-time? segment-age?=1s codec?=gzip|snappy|uncompressed",
	"queue":  "create" + shape + policy + " limit=0|128K|128K|512K murmur2? fnv1a?",
	"bucket": "create" + shape + " retention?=3s|20s limit?=128K|512K lag?=100ms|2s tombstones?=1s|10s murmur2? fnv1a? strict?",
	"table":  "create" + shape + " retention?=3s|20s lag?=100ms|2s tombstones?=1s|10s segment-age=0s|100ms|1s|1s native?",
}

const (
	shape  = " topic=$log kind=log|queue|bucket|table partitions=1|1|2|3 replicas?=1|2|3 segment?=64K kafka-batch?=64K"
	policy = " ordered? attempts?=1|3 dead-letters? drop? lease?=1s|5s"
)

// actions lists all that can happen in a world. Package world has the function for each verb.
var actions = []action{
	{"", 12, "wait for=1ms|50ms|300ms|1s|4s"},
	{"", 14, "publish" + onLog + burst + " delay?=1s|8s|1h only-first? expires?=1s|6s relative? priority?=0|31 receipt? " +
		"job?=fail|later|poison|reject|park|slow|stuck|transact|forward malformed? named? linger?"},

	{"log", 2, "publish-twice" + onLog + " key=$key after=1ms|4s|20s &"},
	{"log", 3, "read" + onAny + " key?=$key pattern? nearest?"},
	{"log", 4, "subscribe" + onAny + running + " slow?=200ms|1h stop-at-gap? from-latest? &"},
	{"log", 2, "follow" + onLog + running + " &"},
	{"log", 1, "seek topic=$log,queue group=audit" + seekTo},
	{"log", 1, "unsubscribe topic=$log,queue group=audit" + slips},

	{"queue", 6, "work" + onLog + running + " concurrency?=2|8 prefetch?=1|4 &"},
	{"queue", 2, "work" + onLog + running + " group=mail &"}, // a second queue, which finishes every job
	{"queue", 4, "publish" + onLog + " key=$key spread? count?=3 receipt job=reject|reject|slow|forward"},
	{"queue", 3, "publish" + onLog + " key=$key receipt expires=1s|6s relative?"},
	{"queue", 3, "publish" + onLog + " key=$key count=5|20 size=8K delay=8s|1h only-first linger"},
	{"queue", 3, "publish" + onLog + " key=$key count=20 size=30K job=stuck only-first"},
	{"queue", 3, "lease" + onLog + " hold=100ms|12s|40s existing? &"},
	{"queue", 2, "cancel" + onLog + " back=0|1|3 stale?"},
	{"queue", 2, "cancel" + onLog + " back=0|0|1 scheduled everywhere"},
	{"queue", 2, "cancel-key" + onLog + " key=$key"},
	{"queue", 2, "reschedule" + onLog + " back=0|1|3 delay=100ms|5s|1h"},
	{"queue", 1, "wake" + onLog + " key=$key"},
	{"queue", 3, "count-jobs" + onLog},
	{"queue", 2, "trace topic=$log,queue key=$key"},
	{"queue", 3, "resend app=$app twice?"},
	{"queue", 1, "grow topic=$log,queue"},
	{"queue", 2, "work" + onLog + " for=2s typo?=group &"},
	{"queue", 1, "set-policy topic=$log,queue group=work dead-letters" + slips},
	{"queue", 2, "seek topic=$log,queue group=work" + seekTo},
	{"queue", 1, "seek topic=$log group=work to=earliest force"}, // a replay while the workers run
	{"queue", 1, "unsubscribe topic=$log,queue group=work" + slips},

	{"keys", 10, "put" + onKeys + burst + " ttl?=1s|5s if?=absent|unchanged"},
	{"keys", 3, "put" + onKeys + " key=$key ttl=1s"},
	{"keys", 3, "delete" + onKeys + " key=$key if?=unchanged"},
	{"keys", 1, "delete-prefix app=$app topic=$bucket key=$key"},
	{"keys", 6, "get" + onKeys + " key=$key at-expiry? count?=5 pause?=10ms|300ms"},
	{"keys", 2, "misplace app=$app topic=$bucket key=$key"},
	{"keys", 3, "list" + onKeys + " values? pause?=300ms|1s &"},
	{"keys", 1, "put" + onKeys + " key=$key spread distinct? count=5 size=200K pause?=300ms"}, // a listing needs a page for each
	{"keys", 3, "watch" + onKeys + running + " count?=3|70 nearest? resume? slow?=3s away?=1s|4s &"},
	{"keys", 2, "session" + onKeys + " key=$key hold=100ms|6s &"},
	{"keys", 3, "lock" + onKeys + " hold=10ms|2s key?=$key twice? &"},
	{"keys", 3, "put-object app=$app topic=$bucket size=10|50K|200K count?=2|5"},
	{"keys", 2, "get-object app=$app topic=$bucket pause?=300ms|1s &"},
	{"keys", 1, "search-disks topic=$bucket"},
	{"keys", 1, "delete-object app=$app topic=$bucket"},

	{"transactions", 8, "transact" + onAny + " key=$key also?=$log,queue,bucket,table read? before-expiry?=0s|1ms|50ms hold?=10ms|2s " +
		"count?=2|10 abort? guard?=$key"},
	{"transactions", 4, "transact-series" + onAny + " key=$key also?=$log,queue,bucket,table read? times=1|3|10"},
	{"transactions", 2, "contend" + onAny + " key=$key also?=$log,queue,bucket,table callers=3|6 read hold=10ms|200ms &"},

	{"streams", 4, "count" + onAny + running + " &"},
	{"streams", 2, "window" + onLog + running + " &"},
	{"streams", 2, "regroup" + onLog + running + " &"},
	{"streams", 2, "tally" + onLog + running + " &"},
	{"streams", 2, "sift" + onLog + running + " &"},
	{"streams", 1, "misfits" + onLog + running + " &"},
	{"streams", 1, "seek topic=$log,queue group=count" + seekTo},
	{"streams", 1, "unsubscribe topic=$log,queue group=count" + slips},
	{"streams", 1, "delete-state topic=$log,queue"},

	{"kafka", 8, "kafka-produce" + onAny + burst + " tombstone? codec?=gzip|lz4|snappy compressible?=100K"},
	{"kafka", 1, "kafka-produce" + onAny + " key=$key count=20 pause=300ms by-name? &"},
	{"kafka", 5, "kafka-produce" + onLog + " key=$key count?=3 delay=1s|8s|1h expires?=1s|6s relative? format?=fraction|iso"},
	{"kafka", 1, "kafka-produce app=$app topic=$bucket key=$key spread? count?=3 tombstone? misplaced?"},
	{"kafka", 3, "kafka-transact" + onAny + " key=$key also?=$log,queue,bucket,table count?=2|10 hold?=100ms|3s abort? classic? " +
		"times?=3|6|10"},
	{"kafka", 2, "kafka-transact" + onAny + " key=$key hold=3s|3s|9s fenced? &"},
	{"kafka", 1, "kafka-transact" + onLog + " key=$key count=2 hold=3s|9s midway classic? &"},
	{"kafka", 2, "kafka-copy" + onLog + running + " rack?=0|1|2 classic? assignor?=uniform|range &"},
	{"kafka", 3, "kafka-consume" + onAny + running + " rack?=0|1|2 assignor?=uniform|range second?=classic|uniform|range &"},
	{"kafka", 1, "kafka-consume" + onLog + running + " slow=200ms|12s &"},
	{"kafka", 3, "kafka-read" + onAny + " pause?=50ms|1s rack?=0|1|2"},
	{"kafka", 2, "kafka-read" + onKeys + " pause=3s &"}, // an application that loads a table slowly
	{"kafka", 2, "kafka-configure topic=$log,table native? set=" + kafkaSettings},
	{"kafka", 1, "kafka-forget" + onAny + " offsets?"},
	{"kafka", 3, "kafka-overtake" + onAny + " by=commit|seek|delete-offset|delete-group hold?=100ms|3s name-taken?"},
	{"kafka", 4, "kafka-work" + onLog + running + " records=1|5|100 late? &"},
	{"kafka", 1, "kafka-share-group separator=-|-|.|: compacted? delete? &"},
	{"kafka", 1, "kafka-produce" + onAny + " key=$key headers?=3|100|300"},
	{"kafka", 1, "kafka-move-work topic=$log,queue to?=earliest|latest"},
	{"kafka", 2, "kafka-search" + onAny + " ago=100ms|2s|10s|1h"},
	{"kafka", 2, "kafka-reassign" + anyOne + " shift=0|1|2 cancel?=1ms|600ms &"},
	{"kafka", 1, "purge topic=$log,queue,table keep?=2|5"},
	{"kafka", 2, "kafka-switch-compaction topic=$log,table for=100ms|3s &"},
	{"kafka", 1, "kafka-inspect" + anyOne},

	{"mqtt", 3, "mqtt-connect" + onLog + " key=$key broker=$broker will? retain? clean? v3? resubscribe?"},
	{"mqtt", 6, "mqtt-subscribe" + onLog + " key?=$key qos=1|1|2"},
	{"mqtt", 1, "mqtt-unsubscribe" + onLog},
	{"mqtt", 8, "mqtt-publish app=$app topic=$log,queue,bucket" + burst + " qos=0|1|1|2 retain? expires?=2s"},
	{"mqtt", 5, "mqtt-publish" + onLog + " key=$key count?=5 qos=1 retain &"},
	{"mqtt", 3, "publish" + onLog + " key=$key spread? count?=3 delay=3s|8s relative?"}, // commands for devices
	{"mqtt", 2, "mqtt-drop app=$app"},
	{"mqtt", 2, "mqtt-close app=$app"},
	{"mqtt", 1, "mqtt-share" + onLog + running + " &"},
	{"mqtt", 4, "mqtt-service app=quiet2 broker=$broker id=fixed|new|none drops=0|1|3 for=2s|10s|20s v3? announce? names?=3|3|20|1100 &"},
	{"mqtt", 1, "mqtt-visit app=$app id=gateway delete?"},

	{"http", 5, "http-publish" + onLog + overHTTP + " delay?=1s|8s|1h expires?=1s|6s priority?=0|31 receipt?"},
	{"http", 2, "http-publish" + onLog + " broker=$broker key=$key spread? count=20 size=8K|30K|30K"},
	{"http", 3, "http-publish" + onLog + overHTTP + " receipt? repeat=1ms|4s|20s &"},
	{"http", 3, "http-publish" + onKeys + overHTTP + " tombstone? repeat?=1ms|4s"},
	{"http", 1, "http-reuse-key" + onLog + " broker=$broker key=$key spread?"},
	{"http", 3, "http-lease" + onLog + " broker=$broker max=1|10|100 times=1|4 then=ack|ack|retry|reject hold?=100ms|2s &"},
	{"http", 3, "http-lease" + onLog + " broker=$broker max=1|5 times=30 then=ack|retry hold=100ms|300ms &"},
	{"http", 1, "http-lease" + onLog + " broker=$broker max=10|100 times=4 then=nothing"},
	{"http", 2, "http-cancel" + onLog + " broker=$broker back=0|1|3 scheduled?"},
	{"http", 3, "http-get" + onKeys + " broker=$broker key=$key"},
	{"http", 1, "http-list" + onKeys + " broker=$broker"},
	{"http", 2, "quota tenant=$tenant for=8s|25s bytes=2K &"},

	{"operator", 3, "grow topic=$log,queue kafka? typo?=topic twice? stale?"},
	{"operator", 3, "alter" + anyOne + " retention?=0s|3s|20s limit?=0|128K|512K segment?=64K|256K replicas?=1|3 queue?=on|off " +
		"lag?=100ms|2s tombstones?=1s|10s append-time? kafka-batch?=64K segment-age?=0s|1s strict?=on|off typo?=topic twice? stale?"},
	{"operator", 1, "recreate" + anyOne + " typo?=topic twice?"},
	{"operator", 1, "export" + anyOne + " subscriptions?"},
	{"operator", 1, "import-log hole=0|1|1000|5000000000 start?=2|7 pause?=300ms|3s compacted? &"},
	{"operator", 2, "inspect" + anyOne},
	{"operator", 1, "console broker=$broker" + anyOne},
	{"operator", 1, "disconnect app=$app"},
	{"operator", 1, "abort-transactions"},

	{"brokers", 1, "drain broker=$broker" + lasting + " typo?=broker twice? stale? &"},
	{"brokers", 2, "restart broker=$broker" + lasting + " new-rules? &"},
	{"brokers", 1, "restart broker=all for=300ms|3s &"},
	{"brokers", 1, "join &"},
	{"brokers", 1, "relocate broker=$broker for=300ms|8s after=stop|kill|power-off &"},
	{"brokers", 2, "clone broker=$broker|$broker|all own-seeds? original-down?=300ms|8s &"},
	{"brokers", 1, "scale to=1|2|3|4|5 &"},
	{"brokers", 1, "decommission broker=$broker typo?=broker twice? stale? &"},

	{"tenants", 2, "revoke tenant=$tenant" + lasting + " suspend? typo?=tenant twice? &"},
	{"tenants", 2, "grant" + anyOne + " role=publish|consume subscriptions?" + lasting + " twice? &"},
	{"tenants", 3, "quota tenant=$tenant for=8s|25s bytes?=2K|64K records?=1|5 connections?=1|3 partitions?=4|8 stored?=1000000K " +
		"typo?=tenant twice? &"},
	{"tenants", 1, "intrude partitions=1|3 prepared? grown? &"},
	{"tenants", 1, "select-keys partitions=1|3 resume? &"},
	{"tenants", 1, "change-password own? &"},
	{"kafka", 1, "kafka-acls operation=all|read|write|create|alter-configs prefixed? rotate? &"},
	{"tenants", 1, "create-own app=$app partitions=1|5 grow?=8"},
	{"tenants", 1, "vanish app=$app silently?"},

	// A rogue is a further tenant. It uses the native protocol if the world lacks the one that the step names.
	{"neighbours", 2, "misbehave rogue=rude|wild via=native|kafka|mqtt how=flood|not-reading|not-acking|stalled-upload|connections for=3s|15s|15s &"},

	{"faults", 3, "crash broker=$broker|$broker|all" + lasting + " power? writes?=1|2|5|20 &"},
	{"faults", 3, "cut broker=$broker" + lasting + " what=in|out|both|port|clients peer?=$broker with?=$app &"},
	{"faults", 3, "pause broker=$broker|$broker|all" + pausing},
	{"faults", 2, "pause-app app=$app for=300ms|1s|3s|8s|14s &"},
	{"faults", 3, "wipe broker=$broker" + lasting + " disk-returns? &"},
	{"faults", 2, "delay broker=$broker" + lasting + " by=2ms|20ms|150ms loss?=2|20 &"},
	{"faults", 1, "firewall" + lasting + " packets=4|8|50 &"},
	{"faults", 2, "block-tcp" + lasting + " how=reset|drop &"},
	{"faults", 2, "publish" + onLog + " key=$key spread? count=20 pause=10ms|300ms size=8K named? &"}, // it moves to TCP with bulk-from
	{"faults", 1, "fill broker=$broker|all" + lasting + " completely? &"},
	{"faults", 1, "vanish app=$app silently?"},
	{"faults", 1, "health"},

	{"idle", 1, "wait for=35s|70s"},
}

// kafkaSettings are everyday values of Kafka's topic settings.
const kafkaSettings = "retention.ms:-1|retention.ms:-1|retention.ms:20000|retention.ms:604800000|retention.bytes:-1|" +
	"segment.bytes:1048576|segment.ms:1000|min.compaction.lag.ms:2000|max.compaction.lag.ms:604800000|delete.retention.ms:10000|" +
	"message.timestamp.type:LogAppendTime|max.message.bytes:131072|min.insync.replicas:1|compression.type:lz4|compression.type:gzip|" +
	"min.cleanable.dirty.ratio:0.1"
