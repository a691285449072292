// Package client is the Go SDK for Trunkline. It connects to a cluster to publish, subscribe, read and administer.
//
// # Getting started
//
// A [Client] is a connection to a cluster, and one per process is enough. Producers, subscriptions, workers and readers
// are opened from it. All of them are safe for concurrent use.
//
//	c, err := client.Connect(ctx, []string{"broker1:7400", "broker2:7400"}, client.WithCA("ca.pem"))
//	c, err := client.ConnectFromEnv(ctx) // uses the file named by TRUNKLINE_CONTEXT
//	defer c.Close(ctx)                   // ctx may already be cancelled, for example by a signal
//
// The client connects over QUIC, and uses TCP for bulk traffic and where UDP is blocked. [WithTransport] selects one.
//
// A [Producer] publishes to a topic. Publish waits for the result. Send queues the record and reports the result to a
// callback, in order, which gives much higher throughput. A record that Send has accepted outlives its context. Records
// with the same key go to the same partition, and each partition preserves their order.
//
//	p, err := c.Producer(ctx, "orders")
//	receipt, err := p.Publish(ctx, client.Record{Key: []byte("alice"), Value: []byte("3 apples")})
//	err = p.Send(ctx, record, func(r client.Receipt, err error) { ... })
//	err = p.Flush(ctx)
//	err = p.PublishAll(ctx, records...).FirstErr()
//	receipt, err = c.Publish(ctx, "orders", record) // uses a producer that the client keeps
//
// For the workers of shared subscriptions, a [Record] can carry a delivery time, an expiry time, a priority, and a
// topic that receives its outcome:
//
//	client.Record{
//		Value: text, DeliverAt: t, ExpiresAt: t.Add(time.Hour),
//		Priority: client.AtPriority(3), ReceiptTo: "receipts",
//	}
//
// A [Subscription] is a durable, named cursor on every partition. Any number of consumers may join it, and each
// partition is assigned to one of them at a time. Messages may be acknowledged in any order.
//
//	s, err := c.Subscribe(ctx, "orders", "billing")
//	for m, err := range s.Messages(ctx) {
//		...
//		err = s.Ack(m)
//	}
//
// [Subscription.Run] processes all partitions in parallel, acknowledges each message whose handler succeeds, and lets
// running handlers finish when ctx is done:
//
//	err = s.Run(ctx, func(ctx context.Context, m *client.Message) error { ... })
//
// A [Worker] receives individual messages from a shared subscription, which is a work queue. Any number of workers, in
// any number of processes, share all partitions. Each message goes to one worker at a time and is redelivered if the
// attempt fails:
//
//	w, err := c.Worker(ctx, "texts", "delivery", client.WithConcurrency(16))
//	err = w.Run(ctx, func(ctx context.Context, j *client.Job) error { ... })
//
// [Client.Request] publishes a record and waits for a consumer's reply until ctx is done:
//
//	reply, err := c.Request(ctx, "prices", record)
//	_, err = c.Reply(ctx, m, client.Record{Value: price}) // in the consumer that received m
//
// A [Reader] reads without a cursor. This one reads everything that is currently in the topic:
//
//	r, err := c.Reader(ctx, "orders", client.StopAtEnd())
//
// A [Bucket] is a key/value store on a compacted topic. Reads are linearizable, unless [WithConsistency] asks for the
// nearest replica. [Bucket.Watch] reports the current values and then every change.
//
//	_, err = c.Admin().EnsureBucket(ctx, "config", client.BucketSpec{})
//	b, err := c.Bucket(ctx, "config")
//	_, err = b.Put(ctx, "mode", []byte("day"), client.WithTTL(time.Hour))
//	e, err := b.Get(ctx, "mode")
//	_, err = b.Update(ctx, "mode", []byte("night"), e.Revision) // fails with ErrRevisionMismatch after another write
//
// Keys that are written with a [Session] are deleted when their client vanishes. A [Lock] and an [Election] are built
// on such keys:
//
//	l, err := b.Lock(ctx, "locks/report")
//	defer l.Unlock(ctx)
//	err = l.Put(l.Context(), b, "report", report) // the brokers apply it only while the lock is held
//
// [Admin] manages topics, lists cursors and reports the status of the brokers:
//
//	topic, err := c.Admin().EnsureTopic(ctx, "orders", client.TopicSpec{Partitions: 8, Replicas: 3})
//
// Package clienttest runs a broker inside a test. The examples directory contains complete programs.
//
// # Guarantees
//
// A [Receipt] means that the record is in stable storage on a majority of the partition's replicas.
//
// A producer's records are appended to a partition exactly once, in the order of the calls to Publish and Send,
// regardless of failures. Each batch is sealed once with its sequence numbers and kept until it is acknowledged. After
// a broken stream, a leader change or a network outage, the producer resends its batches unchanged, oldest first, and
// the partition discards duplicates.
//
// Priorities never change that order. While a broker is overloaded, less urgent records wait in Publish and Send, or
// fail there (see [WithOverloadPolicy]), and only a call that has not returned yet can be overtaken.
//
// Every call returns when its context is done. A publish has one of three results: a receipt, an error with the outcome
// [NotAppended], or an error with the outcome [Unknown]. Unknown is rare, because transient failures are retried until
// the context is done. If the record is in flight at that point, it keeps its sequence number. Later records cannot
// overtake it, so the producer keeps retrying in the background until it is closed or [WithDeliveryTimeout] expires.
// Such a record may therefore appear in the log later, but never twice. A write of a key is withdrawn instead; see
// [Bucket.Put].
//
// A named producer (see [WithProducerName]) continues its predecessor's sequence, even from another process, and fences
// it: the old producer fails with [ErrFenced] and can no longer append. [Producer.NextSequence] reports how far the
// predecessor got, so a process that reads its input from a file can resume at exactly that point.
//
// A subscription delivers each partition in offset order, at least once. A record whose acknowledgement is committed is
// never redelivered; any other record is redelivered when another consumer takes over. A consumer keeps its position
// across reconnects and leader changes, and receives no duplicates unless [OnRebalance] reports that it lost the
// partition. OnRebalance also reports when the consumer resumes under a new activation, which can serve as a fencing
// token for external systems. Acknowledgements for a lost partition are dropped. [Subscription.Commit] waits until
// acknowledgements are committed and, like Close, reports whether any were dropped.
//
// A worker holds a message until the application settles it. The worker renews its leases while it is alive and resends
// its verdicts until a majority has them, so losing a connection or a leader causes no redelivery. A message is
// processed twice only if its worker died, was unreachable for longer than the lease, or exceeded [WithJobTimeout]. The
// first worker's verdict is then stale, which [OnStale] and [Worker.Commit] report. Each message ends exactly once, as
// acknowledged, rejected, exhausted, expired or cancelled. [JobPolicy] controls how often and when a message is
// retried, whether messages with the same key wait for each other, and where failed messages go. [Worker.Park] suspends
// a key until [Client.Wake] is called. [Client.CancelMessage] and [Client.RescheduleMessage] change a waiting message.
//
// # Failures
//
// Most failures are invisible to the application. A connection to any one broker is enough, because that broker relays
// traffic to the others and finds the new leader when one dies. While the client has a producer or consumer, it keeps a
// second connection on standby. Consumers and busy producers connect directly to each leader that they can reach, and
// [WithWarmConnections] keeps more connections open. A slow or dead broker delays only the partitions that it leads,
// and those that it relays until the client has detected the failure.
//
// If no other broker reports a failure, the client detects it in about a second, from a refused packet, a stateless
// reset or two unanswered pings. An idle consumer takes longer if its broker serves hundreds of them. A broker that
// still acknowledges packets is considered slow rather than dead and is given 10 seconds. A broker that has been slow
// before is pinged less often, down to once every 6 seconds. A suspended process reconnects and resumes automatically.
// The first retry is immediate, and later ones back off with jitter up to 250 ms, or 1 second during long outages.
// Learning of a new leader ends the delay.
//
// An error from a broker is a [*protocol.Error] with a stable code. [ErrFenced], [ErrTopicNotFound] and this package's
// other errors work with [errors.Is]. A [Hook] can observe connections, retries, batches, records and messages, and
// package tracing reports to OpenTelemetry.
//
// # Limits
//
//	resource                                     option             at the limit
//	records awaiting a result, per producer      WithBufferBytes    Publish and Send block (see WithMaxBlock)
//	batches in flight, per partition             WithMaxInFlight    records wait in the buffer
//	bytes sent ahead, per consumed partition     WithCredit         the broker waits
//	unacknowledged records, per partition        WithMaxUnacked     the partition pauses
//	a bucket's reads in flight, per partition    none (256)         further reads wait
//	bytes buffered in a worker                   WithCredit         it requests no more and returns any excess
//
// Partitions that stall leave room for the others. If they fill a producer's buffer together, each of the others has one
// record in flight at a time. The client runs three goroutines for each open partition of a producer or consumer, and
// four for each broker. Every Close method waits for its goroutines to exit, and [Client.Close] closes everything.
package client
