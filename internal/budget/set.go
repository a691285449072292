package budget

// Set holds the pools of one broker, which sizes them in one table. The zero value limits nothing.
type Set struct {
	Objects *Pool // bytes of the replicas, work queues and streams that exist, however idle they are

	Requests  *Pool // bytes of requests and packets that are being received
	Publishes *Pool // bytes of batches that wait for their commit
	Forwards  *Pool // bytes that the broker is sending to the leaders of partitions

	Deliveries *Pool // bytes on their way to native and Kafka consumers
	Filters    *Pool // bytes of key filters

	MQTTPublishes  *Pool // bytes of MQTT messages that wait to be stored
	MQTTDeliveries *Pool // bytes of MQTT messages that wait to be sent
	MQTTReadAhead  *Pool // bytes of MQTT packets that have arrived and are not handled yet
	MQTTLoads      *Pool // bytes for the reads of retained, scheduled and unacknowledged MQTT messages
	MQTTStore      *Pool // bytes of wills, QoS 2 messages, events and session states that wait in coordinators
	MQTTMembers    *Pool // memberships of MQTT clients in shared subscriptions

	MQTTSubscriptions *Pool // bytes of the subscriptions of connected MQTT clients

	JobRecords     *Pool // bytes of records that work queues hold in memory
	OpenJobs       *Pool // bytes of the jobs that are leased, or loaded ahead of the workers
	PendingOutputs *Pool // bytes of the jobs whose receipts, dead letters or forwards are not published yet

	KafkaGroups       *Pool // bytes of the members, assignments and offsets that group coordinators hold in memory
	TransactionalIDs  *Pool // bytes of the IDs that transaction coordinators hold in memory
	CoordinatorWrites *Pool // bytes that those two kinds of coordinator have not committed yet
}
