openapi: 3.0.3
info:
  title: Trunkline
  version: '1'
  description: Every broker serves this API on its admin port. A body is UTF-8, and has at most 24 MiB. A request
    that changes anything needs an Authorization header or, within a session, the header X-Trunkline-Console. A minus
    before a sort key reverses the order. Rates in the lists of all topics and subscriptions cover the last 2 to 12
    seconds. Other rates are averages since an earlier request of the caller within 90 seconds, and are null without
    one.
servers: [{url: /api/v1}]
security: [{token: []}, {password: []}]
paths:
  /login:
    get:
      operationId: getLoginOptions
      summary: Reports whether users can log in through the identity provider.
      security: []
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/LoginOptions'}}}
        default: {$ref: '#/components/responses/Problem'}
  /session:
    get:
      operationId: getSession
      summary: Returns the caller's identity and what it may see.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: logIn
      summary: Logs in and sets a cookie.
      security: []
      parameters:
      - {name: X-Trunkline-Console, in: header, required: true, schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              description: Either a token, or a user and a password.
              properties: {token: {type: string}, user: {type: string}, password: {type: string}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
    delete:
      operationId: logOut
      summary: Logs out.
      security: []
      parameters:
      - {name: X-Trunkline-Console, in: header, required: true, schema: {type: string}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /permissions:
    get:
      operationId: getPermissions
      summary: Returns what the caller may do with a topic and a subscription.
      parameters:
      - {name: topic, in: query, schema: {type: string}}
      - {name: subscription, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Permissions'}}}
        default: {$ref: '#/components/responses/Problem'}
  /overview:
    get:
      operationId: getOverview
      summary: Returns findings, brokers, rates and latency.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Overview'}}}
        default: {$ref: '#/components/responses/Problem'}
  /highlights:
    get:
      operationId: getHighlights
      summary: Returns the five busiest topics, oldest backlogs and fullest dead-letter topics.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Highlights'}}}
        default: {$ref: '#/components/responses/Problem'}
  /history:
    get:
      operationId: getClusterHistory
      summary: Returns the last hour of the responding brokers, in steps of 10 seconds.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterHistory'}}}
        default: {$ref: '#/components/responses/Problem'}
  /moves:
    get:
      operationId: listMoves
      summary: Returns current and planned replica moves, with their reasons.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MoveList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /quarters:
    get:
      operationId: listQuarters
      summary: Returns the counters of the last day, in steps of 15 minutes.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [quarters]
                properties: {quarters: {type: array, items: {$ref: '#/components/schemas/Quarter'}}}
        default: {$ref: '#/components/responses/Problem'}
  /alarms:
    get:
      operationId: listAlarms
      summary: Returns the active alarms, most severe first.
      description: They are stale while the metadata has no leader.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/AlarmList'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: changeAlarm
      summary: Applies the action acknowledge, shelve or unshelve to an alarm.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [alarm, action]
              properties:
                alarm: {type: string}
                action: {type: string}
                comment: {type: string}
                for_ms: {type: integer, format: int64}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /alarms/history:
    get:
      operationId: listAlarmEvents
      summary: Returns up to 300 alarm events, newest first.
      parameters:
      - {name: limit, in: query, schema: {type: integer}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/AlarmHistory'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics:
    get:
      operationId: listTopics
      summary: Returns 50 topics.
      parameters:
      - {$ref: '#/components/parameters/search'}
      - {$ref: '#/components/parameters/from'}
      - name: kind
        in: query
        schema: {type: string, enum: [log, queue, bucket, unhealthy]}
      - name: sort
        in: query
        schema:
          type: string
          enum: [name, -name, partitions, -partitions, replicas, -replicas, records, -records, bytes, -bytes, records_in_s,
            -records_in_s, bytes_in_s, -bytes_in_s]
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicList'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: createTopic
      summary: Creates a topic.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/TopicForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Topic'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: getTopic
      summary: Returns a topic with its partitions and their replicas.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicDetails'}}}
        default: {$ref: '#/components/responses/Problem'}
    patch:
      operationId: changeTopic
      summary: Changes the given settings.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/TopicForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Topic'}}}
        default: {$ref: '#/components/responses/Problem'}
    delete:
      operationId: deleteTopic
      summary: Deletes a topic with its records and subscriptions.
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /topics/{topic}/history:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: getHistory
      summary: Returns the last hour of a topic or subscription, in steps of 10 seconds.
      parameters:
      - {name: subscription, in: query, schema: {type: string}}
      - {name: group, in: query, schema: {type: boolean}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicHistory'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/records:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: listRecords
      summary: Reads or searches records.
      description: from is end (the newest first, and the default), start, an offset, or a time such as 2026-03-01T08:00:00Z.
        scheduled selects records that were published with a delivery time that has not come. limit defaults to 50
        and can be at most 500. Records are truncated to max_bytes, and to 16 KiB unless limit is 1. A search stops
        after 5 seconds or 256 MiB. One by key uses the brokers' filter index, and counts the offsets that it has
        passed in looked.
      parameters:
      - {name: from, in: query, schema: {type: string}}
      - {name: partition, in: query, schema: {type: integer}}
      - {name: key, in: query, schema: {type: string}}
      - {$ref: '#/components/parameters/contains'}
      - {name: scheduled, in: query, schema: {type: boolean}}
      - {name: limit, in: query, schema: {type: integer}}
      - {name: max_bytes, in: query, schema: {type: integer}}
      - {$ref: '#/components/parameters/resume'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RecordList'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: publish
      summary: Publishes a record.
      parameters: [{$ref: '#/components/parameters/idempotencyKey'}]
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/NewRecord'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Receipt'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/records/batch:
    parameters: [{$ref: '#/components/parameters/topic'}]
    post:
      operationId: publishBatch
      summary: Publishes up to 10,000 records, in order within each partition.
      description: 'Nothing is published if a record cannot be parsed. Otherwise the batch is not atomic: if a record
        fails, the response is an error that has the results of all.'
      parameters: [{$ref: '#/components/parameters/idempotencyKey'}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [records]
              properties: {records: {type: array, items: {$ref: '#/components/schemas/NewRecord'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BatchResult'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/traces:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: traceMessages
      summary: Tells what has happened to a message, or to those with a key, across forwards and dead letters.
      description: Give either id or key. The times limit when the messages with the key were published.
      parameters:
      - {name: id, in: query, schema: {type: string}}
      - {name: key, in: query, schema: {type: string}}
      - {name: since, in: query, schema: {type: string, format: date-time}}
      - {name: until, in: query, schema: {type: string, format: date-time}}
      - {name: subscription, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TraceList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/messages/{id}:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/id'}
    get:
      operationId: getMessage
      summary: Returns the state of a message in the shared subscriptions.
      parameters:
      - {name: subscription, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MessageDetails'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/messages/{id}/cancel:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/id'}
    post:
      operationId: cancelMessage
      summary: Cancels a message, by default in all shared subscriptions.
      requestBody:
        required: true
        content: {application/json: {schema: {type: object, properties: {subscription: {type: string}}}}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /topics/{topic}/messages/{id}/reschedule:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/id'}
    post:
      operationId: rescheduleMessage
      summary: Changes when a message is due.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [deliver_at]
              properties: {subscription: {type: string}, deliver_at: {type: string, format: date-time}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /topics/{topic}/keys:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: listKeys
      summary: Returns 50 keys, each truncated to 300 bytes.
      parameters:
      - {name: prefix, in: query, schema: {type: string}}
      - {$ref: '#/components/parameters/resume'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/KeyList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/value:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: getValue
      summary: Returns a key's whole value.
      description: Use the id from the list for a long or binary key.
      parameters:
      - {name: key, in: query, schema: {type: string}}
      - {name: id, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/KeyValue'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/objects:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: listObjects
      summary: Returns 50 objects.
      parameters:
      - {name: prefix, in: query, schema: {type: string}}
      - {$ref: '#/components/parameters/resume'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ObjectList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/dead-letters:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: listDeadLetters
      summary: Groups the pending dead letters of a dead-letter topic by reason.
      description: It returns the 100 largest groups, and 50 dead letters of all groups or of one. It stops after
        50,000 dead letters, 256 MiB or 5 seconds.
      parameters:
      - {$ref: '#/components/parameters/contains'}
      - {name: group, in: query, schema: {type: string}}
      - {$ref: '#/components/parameters/resume'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/DeadLetterList'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: settleDeadLetters
      summary: Resends or discards dead letters, each exactly once.
      description: Select them with all, or with groups and ids from a listing.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/DeadLetterForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/DeadLetterResult'}}}
        default: {$ref: '#/components/responses/Problem'}
  /subscriptions:
    get:
      operationId: listSubscriptions
      summary: Returns 50 subscriptions and Kafka groups.
      description: With topic, each has its partitions. brief omits those, and all but two consumers.
      parameters:
      - {$ref: '#/components/parameters/search'}
      - {$ref: '#/components/parameters/from'}
      - {name: topic, in: query, schema: {type: string}}
      - {name: brief, in: query, schema: {type: boolean}}
      - {name: kind, in: query, schema: {type: string, enum: [exclusive, shared, group]}}
      - name: sort
        in: query
        schema:
          type: string
          enum: [subscription, -subscription, topic, -topic, lag, -lag, oldest_ms, -oldest_ms, done_in_s, -done_in_s,
            dead_letters, -dead_letters, consumer_count, -consumer_count]
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SubscriptionList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/subscription:
    parameters: [{$ref: '#/components/parameters/topic'}]
    get:
      operationId: getSubscription
      summary: Returns a subscription with 50 partitions, those that have waited longest first.
      parameters:
      - {name: name, in: query, required: true, schema: {type: string}}
      - {name: group, in: query, schema: {type: boolean}}
      - {$ref: '#/components/parameters/from'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SubscriptionDetails'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/group/seek:
    parameters: [{$ref: '#/components/parameters/topic'}]
    post:
      operationId: seekGroup
      summary: Moves the offsets of a Kafka consumer group on a topic.
      description: Unless it is a dry run, it fails with in_use while the group has members, even with force.
      parameters:
      - {name: name, in: query, required: true, schema: {type: string}}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/SeekForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SeekResult'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/subscriptions:
    parameters: [{$ref: '#/components/parameters/topic'}]
    post:
      operationId: createSubscription
      summary: Creates a subscription, which is shared if it has a policy.
      description: It fails with in_use if the subscription exists.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/NewSubscription'}}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /topics/{topic}/subscriptions/{subscription}:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/subscription'}
    put:
      operationId: putQueue
      summary: Creates a shared subscription at the oldest record, or changes its policy.
      description: A field that is omitted keeps its value, and one that is zero takes its default. Once the topic
        has had a record, a second shared subscription needs a POST, so that a mistyped name cannot run all jobs again.
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
    delete:
      operationId: deleteSubscription
      summary: Deletes a subscription that has no consumers.
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /topics/{topic}/subscriptions/{subscription}/seek:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/subscription'}
    post:
      operationId: seek
      summary: Moves a subscription.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/SeekForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SeekResult'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/subscriptions/{subscription}/lease:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/subscription'}
    post:
      operationId: leaseJobs
      summary: Leases jobs of a shared subscription.
      description: A job that is not settled within its lease is delivered again. When a partition gets a new leader,
        its leases restart with their full duration.
      requestBody:
        required: false
        content: {application/json: {schema: {$ref: '#/components/schemas/LeaseForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/JobList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /topics/{topic}/subscriptions/{subscription}/settle:
    parameters:
    - {$ref: '#/components/parameters/topic'}
    - {$ref: '#/components/parameters/subscription'}
    post:
      operationId: settleJobs
      summary: Acknowledges, retries, rejects or extends leased jobs.
      description: Any broker takes the request, and it is safe to repeat.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/SettleForm'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SettleResult'}}}
        default: {$ref: '#/components/responses/Problem'}
  /transactions:
    get:
      operationId: listTransactions
      summary: Returns 50 open transactions, oldest first, with up to 20 partitions each.
      parameters:
      - {$ref: '#/components/parameters/search'}
      - {$ref: '#/components/parameters/from'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TransactionList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /transactions/abort:
    post:
      operationId: abortTransaction
      summary: Aborts a transaction.
      description: The ID is percent-encoded as in the list.
      requestBody:
        required: true
        content:
          application/json: {schema: {type: object, required: [id], properties: {id: {type: string}}}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /mqtt/sessions:
    get:
      operationId: listMQTTSessions
      summary: Returns up to 50 MQTT sessions.
      description: IDs and prefixes are percent-encoded, here and in the other requests for sessions.
      parameters:
      - {name: prefix, in: query, schema: {type: string}}
      - {name: state, in: query, schema: {type: string, enum: [connected, offline]}}
      - {$ref: '#/components/parameters/resume'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MQTTSessionList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /mqtt/session:
    get:
      operationId: getMQTTSession
      summary: Describes an MQTT session.
      parameters:
      - {name: id, in: query, required: true, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MQTTSessionDetails'}}}
        default: {$ref: '#/components/responses/Problem'}
  /mqtt/session/delete:
    post:
      operationId: deleteMQTTSession
      summary: Deletes an MQTT session, and by default publishes its will.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [id]
              properties: {id: {type: string}, discard_will: {type: boolean}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /clients:
    get:
      operationId: listClients
      summary: Returns up to 200 connections and 200 named producers.
      description: identity includes those that share its quota. A subscription without a topic is a Kafka group.
      parameters:
      - {$ref: '#/components/parameters/search'}
      - {name: identity, in: query, schema: {type: string}}
      - {name: topic, in: query, schema: {type: string}}
      - {name: subscription, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ClientList'}}}
        default: {$ref: '#/components/responses/Problem'}
  /clients/close:
    post:
      operationId: closeConnection
      summary: Closes a connection.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/ConnectionForm'}}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /brokers/{broker}/change:
    parameters: [{$ref: '#/components/parameters/broker'}]
    get:
      operationId: previewBroker
      summary: Describes what a change of a broker's state would do.
      parameters:
      - name: state
        in: query
        required: true
        schema: {type: string, enum: [active, drained, leaving]}
      - {name: with, in: query, schema: {type: integer}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BrokerPreview'}}}
        default: {$ref: '#/components/responses/Problem'}
  /brokers/{broker}:
    parameters: [{$ref: '#/components/parameters/broker'}]
    post:
      operationId: changeBroker
      summary: Drains, decommissions, replaces or reactivates a broker.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/BrokerForm'}}}
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /access:
    get:
      operationId: listIdentities
      summary: Returns the identities, or 50 of them if from is given.
      parameters:
      - {$ref: '#/components/parameters/search'}
      - {$ref: '#/components/parameters/from'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/AccessDetails'}}}
        default: {$ref: '#/components/responses/Problem'}
  /access/explain:
    get:
      operationId: explainAccess
      summary: Explains whether the caller or another identity has a role.
      parameters:
      - {name: role, in: query, required: true, schema: {type: string}}
      - {name: topic, in: query, schema: {type: string}}
      - {name: subscription, in: query, schema: {type: string}}
      - {name: identity, in: query, schema: {type: string}}
      - {name: key_prefix, in: query, schema: {type: string}}
      - {name: key_pattern, in: query, schema: {type: string}}
      - {name: reply_prefix, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/AccessDecision'}}}
        default: {$ref: '#/components/responses/Problem'}
  /identities:
    post:
      operationId: createIdentity
      summary: Creates an identity.
      requestBody:
        required: true
        content:
          application/json: {schema: {type: object, required: [name], properties: {name: {type: string}}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Identity'}}}
        default: {$ref: '#/components/responses/Problem'}
  /identities/{identity}:
    parameters: [{$ref: '#/components/parameters/identity'}]
    get:
      operationId: getIdentity
      summary: Returns an identity and what it uses of its quota on each broker.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/IdentityDetails'}}}
        default: {$ref: '#/components/responses/Problem'}
    patch:
      operationId: changeIdentity
      summary: Changes an identity atomically.
      description: A field that is omitted stays unchanged. Null removes a priority, and 0 a limit of the quota.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                grant: {type: array, items: {$ref: '#/components/schemas/Rule'}}
                revoke: {type: array, items: {$ref: '#/components/schemas/Rule'}}
                suspended: {type: boolean}
                suspend_members: {type: array, items: {type: string}, description: Subjects of the identity's fleet}
                resume_members: {type: array, items: {type: string}}
                drop_credentials: {type: array, items: {type: string}}
                priorities: {$ref: '#/components/schemas/Priorities'}
                quota: {$ref: '#/components/schemas/QuotaForm'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Identity'}}}
        default: {$ref: '#/components/responses/Problem'}
    delete:
      operationId: deleteIdentity
      summary: Deletes an identity.
      responses: {'200': {$ref: '#/components/responses/Done'}, default: {$ref: '#/components/responses/Problem'}}
  /identities/{identity}/tokens:
    parameters: [{$ref: '#/components/parameters/identity'}]
    post:
      operationId: addToken
      summary: Creates a token, which is returned only once.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name]
              properties: {name: {type: string}, for_ms: {type: integer, format: int64}}
      responses:
        '200':
          description: OK
          content:
            application/json: {schema: {type: object, required: [token], properties: {token: {type: string}}}}
        default: {$ref: '#/components/responses/Problem'}
components:
  securitySchemes: {token: {type: http, scheme: bearer}, password: {type: http, scheme: basic}}
  parameters:
    idempotencyKey:
      name: Idempotency-Key
      in: header
      description: Up to 255 bytes that identify the request within its account and topic. A repeat within 10 minutes
        publishes only the records that are missing, and returns the first IDs of the others. A partition
        that knows the key refuses other records.
      schema: {type: string}
    search:
      name: search
      in: query
      description: A part of a name, in any case.
      schema: {type: string}
    from:
      name: from
      in: query
      description: The index of the first row.
      schema: {type: integer}
    resume:
      name: resume
      in: query
      description: The value of next in the previous response.
      schema: {type: string}
    contains:
      name: contains
      in: query
      description: Text in the key, the value or a header's value, in any case.
      schema: {type: string}
    topic: {name: topic, in: path, required: true, schema: {type: string}}
    id: {name: id, in: path, required: true, schema: {type: string}}
    subscription: {name: subscription, in: path, required: true, schema: {type: string}}
    broker: {name: broker, in: path, required: true, schema: {type: integer}}
    identity: {name: identity, in: path, required: true, schema: {type: string}}
  responses:
    Done:
      description: OK
      content: {application/json: {schema: {$ref: '#/components/schemas/Empty'}}}
    Problem:
      description: An error
      content: {application/json: {schema: {$ref: '#/components/schemas/Problem'}}}
  schemas:
    AccessDecision:
      type: object
      required: [identity, allowed, reason, access_control]
      properties:
        identity: {type: string}
        allowed: {type: boolean}
        reason: {type: string}
        access_control: {type: boolean}
    AccessDetails:
      type: object
      required: ['on', total, identities]
      properties:
        'on': {type: boolean}
        total: {type: integer}
        identities: {type: array, items: {$ref: '#/components/schemas/Identity'}}
    Affected:
      type: object
      required: [names, total]
      properties: {names: {type: array, items: {type: string}}, total: {type: integer}}
    Alarm:
      allOf:
      - {$ref: '#/components/schemas/Condition'}
      - type: object
        required: [id, raised]
        properties:
          id: {type: string}
          consequences: {type: array, items: {$ref: '#/components/schemas/Condition'}}
          affected: {$ref: '#/components/schemas/Affected'}
          raised: {type: string, format: date-time}
          cleared: {type: string, format: date-time}
          returns: {type: integer}
          acknowledged: {$ref: '#/components/schemas/Annotation'}
          shelved: {$ref: '#/components/schemas/Suppression'}
    AlarmEvent:
      type: object
      required: [event, time, alarm]
      properties:
        event: {type: string}
        time: {type: string, format: date-time}
        by: {type: string}
        comment: {type: string}
        alarm: {$ref: '#/components/schemas/Alarm'}
    AlarmHistory:
      type: object
      required: [events]
      properties: {events: {type: array, items: {$ref: '#/components/schemas/AlarmEvent'}}}
    AlarmList:
      type: object
      required: [alarms]
      properties: {alarms: {type: array, items: {$ref: '#/components/schemas/Alarm'}}}
    Annotation:
      type: object
      required: [time]
      properties:
        by: {type: string}
        time: {type: string, format: date-time}
        comment: {type: string}
    BatchResult:
      type: object
      required: [results]
      properties: {results: {type: array, items: {$ref: '#/components/schemas/PublishResult'}}}
    Broker:
      allOf:
      - {$ref: '#/components/schemas/Traffic'}
      - type: object
        required: [id, listen, admin, zone, state, answers, version, uptime_ms, leads, replicas, clients, disk_free,
          disk_total, leads_metadata]
        properties:
          id: {type: integer, format: int64}
          listen: {type: string}
          admin: {type: string}
          zone: {type: string}
          state: {type: string}
          answers: {type: boolean}
          error: {type: string}
          version: {type: string}
          uptime_ms: {type: integer, format: int64}
          leads: {type: integer}
          replicas: {type: integer}
          clients: {type: integer}
          disk_free: {type: integer, format: int64}
          disk_total: {type: integer, format: int64}
          leads_metadata: {type: boolean}
          needed_for_majority:
            type: boolean
            description: Without this broker and the drained ones, the metadata or a partition with three or more
              replicas would have no majority.
          certificate_ends: {type: string, format: date-time}
          overload: {$ref: '#/components/schemas/OverloadReport'}
          budgets: {type: array, items: {$ref: '#/components/schemas/BudgetReport'}}
    BrokerForm:
      type: object
      required: [state]
      properties:
        state: {type: string, enum: [active, drained, leaving]}
        with: {type: integer, format: int64, description: The broker that replaces one that is leaving.}
    BrokerPreview:
      type: object
      required: [sentences]
      properties: {sentences: {type: array, items: {type: string}}}
    ClientList:
      type: object
      required: [total, clients, total_producers, producers, errors]
      properties:
        total: {type: integer}
        clients: {type: array, items: {$ref: '#/components/schemas/Connection'}}
        total_producers: {type: integer}
        producers: {type: array, items: {$ref: '#/components/schemas/Producer'}}
        errors: {type: array, items: {type: string}}
    ClusterHistory:
      type: object
      required: [samples]
      properties: {samples: {type: array, items: {$ref: '#/components/schemas/TrafficSample'}}}
    Condition:
      type: object
      required: [resource, type, severity, text]
      properties:
        resource: {type: string}
        type: {type: string}
        severity: {type: string, enum: [critical, major, minor, warning]}
        text: {type: string}
        to_do: {type: string}
    Connection:
      type: object
      required: [broker, name, identity, credential, address, connected_ms, producing, consuming, mqtt, number, transport,
        consumers]
      properties:
        broker: {type: integer, format: int64}
        name: {type: string}
        identity: {type: string}
        credential: {type: string}
        address: {type: string}
        connected_ms: {type: integer, format: int64}
        producing: {type: integer}
        consuming: {type: integer}
        mqtt: {type: boolean}
        number: {type: integer, format: int64}
        transport: {type: string}
        protocol: {type: string, description: 'native, kafka or mqtt; empty if the broker is too old to report it.'}
        published_bytes: {type: integer, format: int64}
        delivered_bytes: {type: integer, format: int64}
        consumers: {type: array, items: {$ref: '#/components/schemas/Consumer'}}
    ConnectionForm:
      type: object
      required: [broker, number, address]
      properties:
        broker: {type: integer, format: int64}
        number: {type: integer, format: int64}
        address: {type: string}
    Consumer:
      type: object
      required: [topic, subscription, name]
      properties: {topic: {type: string}, subscription: {type: string}, name: {type: string}}
    Credential:
      type: object
      required: [name, proof, match, expires]
      properties:
        name: {type: string}
        proof: {type: string}
        match: {type: string}
        expires: {type: string, format: date-time, nullable: true}
    Cursor:
      type: object
      required: [partition, cursor, lag, oldest_ms, consumer]
      properties:
        partition: {type: integer}
        cursor: {type: integer, format: int64}
        lag: {type: integer, format: int64}
        oldest_ms: {type: integer, format: int64}
        consumer: {type: string}
    DeadLetter:
      allOf:
      - {$ref: '#/components/schemas/Record'}
      - type: object
        required: [group, topic, resendable]
        properties: {group: {type: string}, topic: {type: string}, resendable: {type: boolean}}
    DeadLetterForm:
      type: object
      required: [action]
      properties:
        action: {type: string, enum: [resend, discard]}
        all: {type: boolean}
        groups: {type: array, items: {type: string}}
        ids: {type: array, items: {type: string}}
        contains: {type: string}
        scope: {type: string, description: From a listing. It excludes what the listing did not cover.}
        limit: {type: integer, description: Ends the request after this many.}
    DeadLetterList:
      type: object
      required: [total, resendable, origins, groups, omitted_groups, letters, scope, next]
      properties:
        total: {type: integer}
        resendable: {type: integer}
        origins: {type: array, items: {type: string}}
        groups: {type: array, items: {$ref: '#/components/schemas/ReasonGroup'}}
        omitted_groups: {type: integer}
        letters: {type: array, items: {$ref: '#/components/schemas/DeadLetter'}}
        scope: {type: string}
        next: {type: string, description: Set if a budget has ended the listing. Pass it as resume.}
    DeadLetterResult:
      type: object
      required: [done, more]
      properties:
        done: {type: integer}
        more: {type: boolean, description: The time was up. Repeat the request.}
    Empty:
      type: object
      properties: {}
    Finding:
      type: object
      required: [severity, code, text, resource]
      properties:
        severity: {type: string}
        code: {type: string}
        text: {type: string}
        to_do: {type: string}
        resource: {type: string}
    Header:
      type: object
      required: [name, value]
      properties:
        name: {type: string}
        value: {type: string, nullable: true}
        value_base64: {type: string, format: byte}
    HeldBackReport:
      type: object
      required: [account, class, bytes, wait_ms]
      properties:
        account: {type: string}
        class: {type: integer}
        bytes: {type: integer, format: int64}
        wait_ms: {type: integer, format: int64}
    Highlights:
      type: object
      required: [busiest, behind, dead_letters]
      properties:
        busiest: {type: array, items: {$ref: '#/components/schemas/Topic'}}
        behind: {type: array, items: {$ref: '#/components/schemas/Subscription'}}
        dead_letters: {type: array, items: {$ref: '#/components/schemas/Subscription'}}
    HistorySample:
      type: object
      required: [time_ms, records_s, bytes_in_s, bytes, lag]
      properties:
        time_ms: {type: integer, format: int64}
        records_s: {type: number, description: 'Published to a topic, or finished by a subscription.'}
        bytes_in_s: {type: number}
        bytes: {type: integer, format: int64}
        lag: {type: integer, format: int64}
    Identity:
      type: object
      required: [name, owner, suspended, rules, credentials, priorities, quota]
      properties:
        name: {type: string}
        owner: {type: string}
        suspended: {type: boolean}
        suspended_members: {type: array, items: {type: string}}
        rules: {type: array, items: {$ref: '#/components/schemas/Rule'}}
        credentials: {type: array, items: {$ref: '#/components/schemas/Credential'}}
        priorities: {$ref: '#/components/schemas/Priorities'}
        quota: {$ref: '#/components/schemas/Quota'}
    IdentityDetails:
      allOf:
      - {$ref: '#/components/schemas/Identity'}
      - type: object
        required: [usage]
        properties: {usage: {type: array, items: {$ref: '#/components/schemas/Usage'}}}
    Job:
      allOf:
      - {$ref: '#/components/schemas/Record'}
      - type: object
        required: [lease, attempt]
        properties: {lease: {type: string}, attempt: {type: integer}}
    JobList:
      type: object
      required: [jobs]
      properties: {jobs: {type: array, items: {$ref: '#/components/schemas/Job'}}}
    Key:
      type: object
      required: [id, key, cut]
      properties:
        id: {type: string}
        key: {type: string, nullable: true}
        key_base64: {type: string, format: byte}
        cut: {type: boolean}
    KeyList:
      type: object
      required: [keys, next]
      properties: {keys: {type: array, items: {$ref: '#/components/schemas/Key'}}, next: {type: string}}
    KeyValue:
      allOf:
      - {$ref: '#/components/schemas/Key'}
      - type: object
        required: [value, bytes, revision, written, session]
        properties:
          value: {type: string, nullable: true}
          value_base64: {type: string, format: byte}
          bytes: {type: integer}
          revision: {type: integer, format: int64}
          written: {type: string, format: date-time}
          expires: {type: string, format: date-time}
          session: {type: boolean}
    LeaseForm:
      type: object
      properties:
        max: {type: integer, description: 'From 1, the default, to 1000. A response also ends at about 4 MiB.'}
        wait_ms:
          type: integer
          format: int64
          description: The wait for the first job. 0 means 1000. It is at least 200 and at most 10000.
        lease_ms:
          type: integer
          format: int64
          description: From 100 to 3600000. The default is the policy's.
        worker: {type: string}
    LoginOptions:
      type: object
      required: [provider]
      properties: {provider: {type: boolean}, error: {type: string}}
    MQTTLag:
      type: object
      required: [topic, measured, behind, removed]
      properties:
        topic: {type: string}
        measured: {type: boolean}
        behind: {type: integer, format: int64}
        removed: {type: integer, format: int64}
    MQTTSession:
      type: object
      required: [id, owner, connected, broker, since, age_ms, expiry_ms, expires]
      properties:
        id: {type: string}
        owner: {type: string}
        connected: {type: boolean}
        broker: {type: integer, format: int64}
        since: {type: string, format: date-time}
        age_ms: {type: integer, format: int64}
        expiry_ms: {type: integer, format: int64}
        expires: {type: string, format: date-time, nullable: true}
    MQTTSessionDetails:
      allOf:
      - {$ref: '#/components/schemas/MQTTSession'}
      - type: object
        required: [will, live, subscriptions, unacknowledged, topics]
        properties:
          will: {nullable: true, allOf: [{$ref: '#/components/schemas/MQTTWill'}]}
          live: {type: boolean}
          subscriptions: {type: array, items: {$ref: '#/components/schemas/MQTTSubscription'}}
          unacknowledged: {type: integer}
          topics: {type: array, items: {$ref: '#/components/schemas/MQTTLag'}}
    MQTTSessionList:
      type: object
      required: [sessions, next, unavailable]
      properties:
        sessions: {type: array, items: {$ref: '#/components/schemas/MQTTSession'}}
        next: {type: string}
        unavailable: {type: array, items: {type: integer}}
    MQTTSubscription:
      type: object
      required: [filter, qos]
      properties: {filter: {type: string}, qos: {type: integer}}
    MQTTWill:
      type: object
      required: [topic, key, delay_ms, due]
      properties:
        topic: {type: string}
        key: {type: string}
        delay_ms: {type: integer, format: int64}
        due: {type: string, format: date-time, nullable: true}
    MessageDetails:
      type: object
      required: [statuses]
      properties: {statuses: {type: array, items: {$ref: '#/components/schemas/MessageStatus'}}}
    MessageStatus:
      type: object
      required: [id, subscription, state, attempts]
      properties:
        id: {type: string}
        subscription: {type: string}
        state: {type: string}
        deliver_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
        priority: {type: integer}
        attempts: {type: integer}
        outcome: {type: string}
        ended_at: {type: string, format: date-time}
        reason: {type: string}
        code: {type: string}
        error: {type: string}
    TraceList:
      type: object
      required: [traces]
      properties: {traces: {type: array, items: {$ref: '#/components/schemas/Trace'}}}
    Trace:
      type: object
      required: [id, steps]
      properties:
        id: {type: string}
        appended_at: {type: string, format: date-time}
        steps: {type: array, items: {$ref: '#/components/schemas/TraceStep'}}
    TraceStep:
      type: object
      required: [topic, id, subscription, state, attempts]
      properties:
        topic: {type: string}
        id: {type: string}
        subscription: {type: string}
        state: {type: string}
        deliver_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
        priority: {type: integer}
        attempts: {type: integer}
        outcome: {type: string}
        ended_at: {type: string, format: date-time}
        reason: {type: string}
        next: {type: string}
        code: {type: string}
        error: {type: string}
    Move:
      type: object
      required: [id, text, reason, step, bytes, bytes_copied, since_ms]
      properties:
        id: {type: integer, format: int64}
        text: {type: string}
        reason: {type: string}
        step: {type: string}
        bytes: {type: integer, format: int64}
        bytes_copied: {type: integer, format: int64}
        since_ms: {type: integer, format: int64}
    MoveList:
      type: object
      required: [moves, next, left_out, notes]
      properties:
        moves: {type: array, items: {$ref: '#/components/schemas/Move'}}
        next: {type: array, items: {$ref: '#/components/schemas/Step'}}
        left_out: {type: integer}
        notes: {type: array, items: {type: string}}
    NewRecord:
      description: A record in the JSON format of `trunkline pub`. It needs value, value_base64 or no_value.
      type: object
      properties:
        key: {type: string}
        key_base64: {type: string, format: byte}
        value: {type: string}
        value_base64: {type: string, format: byte}
        no_value: {type: boolean}
        partition: {type: integer}
        deliver_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
        priority: {type: integer}
        receipt_to: {type: string}
        headers:
          oneOf:
          - {type: object, additionalProperties: {type: string}}
          - {type: array, items: {$ref: '#/components/schemas/Header'}}
    Object:
      type: object
      required: [name, bytes, sha256, written]
      properties:
        name: {type: string}
        bytes: {type: integer, format: int64}
        sha256: {type: string}
        written: {type: string, format: date-time}
        expires: {type: string, format: date-time}
    ObjectList:
      type: object
      required: [objects, corrupt, next]
      properties:
        objects: {type: array, items: {$ref: '#/components/schemas/Object'}}
        corrupt: {type: integer}
        next: {type: string}
    BudgetReport:
      type: object
      required: [name, unit, limit, used, waiting, denied, largest, largest_used]
      properties:
        name: {type: string}
        unit: {type: string}
        limit: {type: integer, format: int64}
        used: {type: integer, format: int64}
        waiting: {type: integer, format: int64}
        denied: {type: integer, format: int64}
        largest: {type: string}
        largest_used: {type: integer, format: int64}
    OverloadReport:
      type: object
      required: [cause, duration_ms, class, reduce_percent, delay_ms, held_back, held_back_total]
      properties:
        cause: {type: string}
        duration_ms: {type: integer, format: int64}
        class: {type: integer}
        reduce_percent: {type: integer}
        delay_ms: {type: number}
        held_back: {type: array, items: {$ref: '#/components/schemas/HeldBackReport'}}
        held_back_total: {type: integer}
    NewSubscription:
      type: object
      required: [name]
      properties:
        name: {type: string}
        from: {type: string, enum: [start, end], description: The default is start.}
        policy: {$ref: '#/components/schemas/Policy'}
    Overview:
      allOf:
      - {$ref: '#/components/schemas/Traffic'}
      - type: object
        required: [time, cluster, status, findings, causes, brokers, topics, partitions, clients, mqtt]
        properties:
          time: {type: string, format: date-time}
          cluster: {type: string}
          status: {type: string}
          findings: {type: array, items: {$ref: '#/components/schemas/Finding'}}
          causes:
            type: array
            items: {$ref: '#/components/schemas/RootCause'}
            description: The findings, grouped and ranked as alarms are.
          brokers: {type: array, items: {$ref: '#/components/schemas/Broker'}}
          topics: {type: integer}
          partitions: {type: integer}
          internal_partitions: {type: integer, description: 'These count as replicas of brokers, but not as partitions.'}
          clients: {type: integer}
          mqtt: {type: boolean}
          archive: {$ref: '#/components/schemas/Archive'}
          last_recovery:
            type: object
            description: The last restore, forced promotion or recovery of a lost majority.
            required: [time]
            properties:
              time: {type: string, format: date-time}
              lost_since: {type: string, format: date-time}
    Archive:
      type: object
      required: [url, site, cut, lag_ms, retained_bytes]
      properties:
        url: {type: string}
        site: {type: string}
        cut: {type: integer, format: int64}
        cut_time: {type: string, format: date-time}
        lag_ms: {type: integer, format: int64, description: The age of the oldest change that cannot be restored.}
        retained_bytes: {type: integer, format: int64}
        error: {type: string}
        standbys:
          type: array
          items:
            type: object
            required: [site, broker, lag_ms, silent]
            properties:
              site: {type: string}
              broker: {type: integer, format: int64}
              lag_ms: {type: integer, format: int64}
              silent: {type: boolean}
              error: {type: string}
    Partition:
      type: object
      required: [partition, leader, start, next, bytes, records_in_s, keys, key_bytes, replicas]
      properties:
        partition: {type: integer}
        leader: {type: integer, format: int64}
        start: {type: integer, format: int64}
        next: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        records_in_s: {type: number, nullable: true}
        keys: {type: integer, format: int64}
        key_bytes: {type: integer, format: int64}
        replicas: {type: array, items: {$ref: '#/components/schemas/Replica'}}
    Permissions:
      type: object
      required: [publish, read, consume, manage, managed]
      properties:
        publish: {type: boolean}
        read: {type: boolean}
        consume: {type: boolean, description: 'May use, move and delete the subscription.'}
        manage: {type: boolean}
        managed:
          type: array
          items: {type: string}
          description: Patterns of all topics that the caller manages.
    Policy:
      type: object
      properties:
        lease_ms: {type: integer, format: int64}
        ordered: {type: boolean}
        max_attempts: {type: integer}
        min_delay_ms: {type: integer, format: int64}
        max_delay_ms: {type: integer, format: int64}
        dead_letter_topic:
          type: string
          description: The default is TOPIC.dead, which is shown as empty. An empty name changes nothing, `:default`
            restores the default, and `:drop` keeps no failed jobs.
        key_pattern: {type: string}
    Priorities:
      type: object
      properties: {default: {type: integer, nullable: true}, most_urgent: {type: integer, nullable: true}}
    Problem:
      type: object
      required: [error, code]
      properties:
        error: {type: string}
        code: {type: string, description: See docs/reference/errors.md.}
        results:
          type: array
          items: {$ref: '#/components/schemas/PublishResult'}
          description: Only for a batch.
    Producer:
      type: object
      required: [name, opened_ms]
      properties: {name: {type: string}, opened_ms: {type: integer, format: int64}}
    PublishResult:
      type: object
      required: [outcome]
      properties:
        outcome: {type: string, enum: [published, refused, unknown]}
        id: {type: string}
        error: {type: string}
    Quarter:
      type: object
      required: [start, suspect, published, published_bytes, refused, slow, delivered, redelivered, failed, lag, takeovers]
      properties:
        start: {type: string, format: date-time}
        suspect: {type: boolean}
        missing_brokers: {type: array, items: {type: integer, format: int64}}
        published: {type: integer, format: int64}
        published_bytes: {type: integer, format: int64}
        refused: {type: integer, format: int64}
        slow: {type: integer, format: int64}
        delivered: {type: integer, format: int64}
        redelivered: {type: integer, format: int64}
        failed: {type: integer, format: int64}
        lag: {type: integer, format: int64}
        takeovers: {type: integer, format: int64}
    Queue:
      type: object
      required: [waiting, leased, delayed, unsent_letters, parked_keys, most_attempts, ready, scheduled, running]
      properties:
        waiting: {type: integer, format: int64}
        leased: {type: integer, format: int64}
        delayed: {type: integer, format: int64}
        unsent_letters: {type: integer, format: int64}
        parked_keys: {type: integer}
        most_attempts: {type: integer}
        ready: {type: integer, format: int64, description: "Jobs that are due, including those that wait for their key."}
        scheduled: {type: integer, format: int64, description: Jobs that wait for their delivery time or for a retry.}
        running: {type: integer, format: int64, description: Jobs that are leased to workers.}
    Quota:
      type: object
      required: [bytes_per_second, records_per_second, connections, partitions, stored_bytes]
      properties:
        bytes_per_second: {type: integer, format: int64}
        publish_bytes_per_second: {type: integer, format: int64, description: Replaces bytes_per_second for publishing.}
        consume_bytes_per_second: {type: integer, format: int64, description: Replaces bytes_per_second for consuming.}
        records_per_second: {type: integer, format: int64}
        connections: {type: integer}
        partitions: {type: integer}
        stored_bytes: {type: integer, format: int64}
    QuotaForm:
      type: object
      properties:
        bytes_per_second: {type: integer, format: int64}
        publish_bytes_per_second: {type: integer, format: int64, description: Replaces bytes_per_second for publishing.}
        consume_bytes_per_second: {type: integer, format: int64, description: Replaces bytes_per_second for consuming.}
        records_per_second: {type: integer, format: int64}
        connections: {type: integer}
        partitions: {type: integer}
        stored_bytes: {type: integer, format: int64}
    ReasonGroup:
      type: object
      required: [id, topic, subscription, outcome, reason, count, resendable, first, last]
      properties:
        id: {type: string}
        topic: {type: string}
        subscription: {type: string}
        outcome: {type: string}
        reason: {type: string}
        count: {type: integer}
        resendable: {type: integer}
        first: {type: string, format: date-time}
        last: {type: string, format: date-time}
    Receipt:
      type: object
      required: [partition, offset, id]
      properties:
        partition: {type: integer}
        offset: {type: integer, format: int64}
        id: {type: string}
    Record:
      type: object
      required: [id, partition, offset, appended, time_ms, key, value, bytes, cut, headers, producer, sequence]
      properties:
        id: {type: string}
        partition: {type: integer}
        offset: {type: integer, format: int64}
        appended: {type: string, format: date-time}
        time_ms: {type: integer, format: int64}
        key:
          type: string
          nullable: true
          description: Null if there is none, or if it is in key_base64 because it is not UTF-8.
        key_base64: {type: string, format: byte}
        value:
          type: string
          nullable: true
          description: Null if there is none, or if it is in value_base64.
        value_base64: {type: string, format: byte}
        bytes: {type: integer, description: The size of the whole value.}
        cut: {type: boolean, description: The record is truncated.}
        deleted: {type: boolean, description: The record is a tombstone.}
        headers: {type: array, items: {$ref: '#/components/schemas/Header'}}
        producer: {type: string}
        sequence: {type: integer, format: int64}
        deliver_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
    RecordList:
      type: object
      required: [records, next, looked, leaderless, looked_bytes]
      properties:
        records: {type: array, items: {$ref: '#/components/schemas/Record'}}
        next: {type: string, description: Pass it as resume to continue. It is empty at the end.}
        looked: {type: integer}
        leaderless: {type: array, items: {type: integer}, description: Partitions that could not be read.}
        looked_bytes: {type: integer, format: int64}
        stopped: {type: string, description: 'The budget that has ended the search: time or bytes.'}
    Replica:
      type: object
      required: [broker, behind]
      properties:
        broker: {type: integer, format: int64}
        behind: {type: integer, format: int64}
        error: {type: string}
    RootCause:
      allOf:
      - {$ref: '#/components/schemas/Condition'}
      - type: object
        properties: {consequences: {type: array, items: {$ref: '#/components/schemas/Condition'}}}
    Rule:
      type: object
      required: [role]
      properties:
        role: {type: string, enum: [publish, consume, manage, observe, administer, kafka-acl]}
        topics: {type: string}
        subscription: {type: string}
        key_prefix: {type: string}
        reply_prefix: {type: string}
        key_pattern: {type: string}
    SeekForm:
      type: object
      properties:
        to: {type: string, description: 'start, end, an offset, or a time such as 2026-03-01T08:00:00Z.'}
        skip:
          type: integer
          format: int64
          description: 'Instead of to: skips this offset of partition, if the cursor is there.'
        partition: {type: integer}
        rewind_only: {type: boolean, description: Moves no partition forward.}
        discard: {type: boolean, description: "Moves only forward, and discards a queue's unfinished messages before the position."}
        force: {type: boolean, description: Interrupts consumers instead of failing with in_use.}
        dry_run: {type: boolean}
    SeekResult:
      type: object
      required: [partitions, skipped, replayed, blocked]
      properties:
        partitions: {type: integer}
        skipped:
          type: integer
          format: int64
          description: Offsets, of which a shared subscription may have finished some.
        replayed: {type: integer, format: int64}
        blocked:
          type: integer
          description: Always 0.
    Session:
      type: object
      required: [identity, access_control, administers, observes, alarms, guest, handles_alarms, managed]
      properties:
        identity: {type: string}
        access_control: {type: boolean}
        administers: {type: boolean}
        observes: {type: boolean}
        alarms: {type: boolean}
        guest: {type: boolean}
        handles_alarms: {type: boolean}
        managed: {type: array, items: {type: string}}
    SettleForm:
      type: object
      required: [action, leases]
      properties:
        action: {type: string, enum: [ack, retry, reject, extend]}
        leases: {type: array, items: {type: string}, description: At most 1000.}
        reason: {type: string, description: For retry and reject. Its first 255 bytes go into the dead letter.}
        delay_ms: {type: integer, format: int64, description: For retry. The default is the policy's.}
        lease_ms: {type: integer, format: int64, description: "For extend, from now. The default is the lease's last length, and at least the policy's."}
    SettleResult:
      type: object
      required: [stale]
      properties:
        stale:
          type: array
          items: {type: string}
          description: Leases that had ended. Their jobs may be processed again.
    Step:
      type: object
      required: [text, reason]
      properties: {text: {type: string}, reason: {type: string}}
    Subscription:
      type: object
      required: [topic, subscription, shared, lag, oldest_ms, consumers, consumer_count, active, queue, done_in_s,
        dead_letter_topic, dead_letters]
      properties:
        topic: {type: string}
        subscription: {type: string}
        shared: {type: boolean}
        group: {type: boolean, description: It is a Kafka consumer group.}
        owner: {type: string, description: 'The identity that owns it, if you may know of it. Only in the list of one topic.'}
        lag: {type: integer, format: int64}
        oldest_ms: {type: integer, format: int64, description: The age of the first message that is not done.}
        consumers: {type: array, items: {type: string}}
        consumer_count: {type: integer}
        active: {type: integer}
        partitions: {type: array, items: {$ref: '#/components/schemas/Cursor'}}
        queue: {nullable: true, allOf: [{$ref: '#/components/schemas/Queue'}]}
        done_in_s: {type: number, nullable: true}
        dead_letter_topic: {type: string}
        dead_letters:
          type: integer
          format: int64
          nullable: true
          description: Neither resent nor discarded. Null if the topic is not visible.
    SubscriptionDetails:
      allOf:
      - {$ref: '#/components/schemas/Subscription'}
      - type: object
        required: [total_partitions, incomplete, policy]
        properties:
          total_partitions: {type: integer}
          incomplete: {type: boolean}
          policy: {nullable: true, allOf: [{$ref: '#/components/schemas/Policy'}]}
    SubscriptionList:
      type: object
      required: [total, subscriptions, pending_topics, incomplete_topics]
      properties:
        total: {type: integer}
        subscriptions: {type: array, items: {$ref: '#/components/schemas/Subscription'}}
        pending_topics: {type: integer, description: Always 0.}
        incomplete_topics: {type: array, items: {type: string}, description: Topics whose figures lack a partition.}
    Suppression:
      allOf:
      - {$ref: '#/components/schemas/Annotation'}
      - type: object
        required: [until]
        properties: {until: {type: string, format: date-time}}
    Topic:
      type: object
      required: [name, partitions, replicas, retention_ms, retention_bytes, queue_retention, segment_bytes, leaderless,
        degraded, records, bytes, records_in_s, bytes_in_s, compacted, keys, key_bytes, compaction_lag_ms, tombstone_retention_ms,
        log_compaction, strict_partitioning, segment_ms, kafka_settings]
      properties:
        name: {type: string}
        partitions: {type: integer}
        replicas: {type: integer}
        retention_ms:
          type: integer
          format: int64
          description: In a compacted topic without log_compaction, the default TTL. 0 means no limit.
        retention_bytes:
          type: integer
          format: int64
          description: Per partition. In a compacted topic without log_compaction, it limits key_bytes.
        queue_retention: {type: boolean}
        segment_bytes: {type: integer, format: int64}
        leaderless: {type: integer, description: Partitions without a leader.}
        degraded: {type: integer, description: Partitions with a replica that does not respond.}
        records: {type: integer, format: int64, description: 0 in a compacted topic; use keys.}
        bytes: {type: integer, format: int64, description: One replica of each partition.}
        records_in_s: {type: number, nullable: true}
        bytes_in_s: {type: number, nullable: true}
        compacted: {type: boolean}
        keys: {type: integer, format: int64}
        key_bytes: {type: integer, format: int64}
        compaction_lag_ms: {type: integer, format: int64}
        tombstone_retention_ms: {type: integer, format: int64}
        log_compaction: {type: boolean, description: The topic is compacted by Kafka's rules.}
        strict_partitioning: {type: boolean, description: The bucket accepts each key in only one partition.}
        segment_ms: {type: integer, format: int64, description: The age at which a segment is closed. 0 means the default.}
        kafka_settings: {type: string, description: "The keys of Kafka's topic configuration as name=value, separated by spaces."}
    TopicDetails:
      allOf:
      - {$ref: '#/components/schemas/Topic'}
      - type: object
        required: [partition_list]
        properties: {partition_list: {type: array, items: {$ref: '#/components/schemas/Partition'}}}
    TopicForm:
      type: object
      properties:
        name: {type: string, description: Only for a new topic.}
        partitions: {type: integer}
        replicas: {type: integer}
        retention_ms: {type: integer, format: int64}
        retention_bytes: {type: integer, format: int64}
        segment_bytes: {type: integer, format: int64}
        queue_retention: {type: boolean}
        compacted: {type: boolean, description: Only for a new topic. It gets strict partitioning.}
        compaction_lag_ms: {type: integer, format: int64}
        tombstone_retention_ms: {type: integer, format: int64}
    TopicHistory:
      type: object
      required: [samples]
      properties: {samples: {type: array, items: {$ref: '#/components/schemas/HistorySample'}}}
    TopicList:
      type: object
      required: [total, topics]
      properties:
        total: {type: integer}
        topics: {type: array, items: {$ref: '#/components/schemas/Topic'}}
    Traffic:
      type: object
      required: [records_in_s, bytes_in_s, records_out_s, publish_p50_ms, publish_p99_ms]
      properties:
        records_in_s: {type: number, nullable: true}
        bytes_in_s: {type: number, nullable: true}
        records_out_s: {type: number, nullable: true}
        publish_p50_ms: {type: number, nullable: true}
        publish_p99_ms: {type: number, nullable: true}
    TrafficSample:
      allOf:
      - {$ref: '#/components/schemas/Traffic'}
      - type: object
        required: [time_ms]
        properties: {time_ms: {type: integer, format: int64}}
    Transaction:
      allOf:
      - {$ref: '#/components/schemas/TransactionState'}
      - type: object
        required: [total_partitions]
        properties: {total_partitions: {type: integer}}
    TransactionList:
      type: object
      required: [total, transactions, unavailable, omitted]
      properties:
        total: {type: integer}
        transactions: {type: array, items: {$ref: '#/components/schemas/Transaction'}}
        unavailable:
          type: array
          items: {type: integer}
          description: Partitions of __transaction_state whose transactions are missing.
        omitted: {type: integer, description: Younger transactions that did not fit.}
    TransactionPartition:
      type: object
      required: [topic, topic_id, partition]
      properties:
        topic: {type: string}
        topic_id: {type: integer, format: int64}
        partition: {type: integer}
    TransactionState:
      type: object
      required: [id, protocol, state, owner, client, started, age_ms, timeout_ms, partitions]
      properties:
        id: {type: string}
        protocol: {type: string}
        state: {type: string}
        owner: {type: string}
        client: {type: string}
        started: {type: string, format: date-time}
        age_ms: {type: integer, format: int64}
        timeout_ms: {type: integer, format: int64}
        partitions: {type: array, items: {$ref: '#/components/schemas/TransactionPartition'}}
    Usage:
      type: object
      required: [broker, connections, bytes_in_s, records_in_s, bytes_out_s, partitions, stored_bytes, reached]
      properties:
        broker: {type: integer, format: int64}
        connections: {type: integer}
        bytes_in_s: {type: number, nullable: true}
        records_in_s: {type: number, nullable: true}
        bytes_out_s: {type: number, nullable: true}
        partitions: {type: integer, format: int64}
        stored_bytes: {type: integer, format: int64}
        reached: {type: array, items: {type: string}}
