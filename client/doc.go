// Package client is the SDK of Trunkline: connect to a cluster, publish, subscribe, read, administer.
//
// # Five minutes
//
// A Client is connected to a cluster. One per process is enough; everything else comes from it, and
// everything may be used from any goroutine.
//
//	c, err := client.Connect(ctx, []string{"broker1:7400", "broker2:7400"}, client.WithCA("ca.pem"))
//	c, err := client.ConnectFromEnv(ctx) // by the file that TRUNKLINE_CONTEXT names
//	defer c.Close(ctx)                   // ctx may have ended, as after a signal
//
// A Producer publishes to a topic. Publish waits for the answer; Send queues the record and calls back,
// in order, and is what moves many records. Records with the same key go to the same partition, and within
// a partition they keep their order.
//
//	p, err := c.Producer(ctx, "orders")
//	receipt, err := p.Publish(ctx, client.Record{Key: []byte("alice"), Value: []byte("3 apples")})
//	err = p.Send(ctx, record, func(r client.Receipt, err error) { ... })
//	err = p.Flush(ctx)
//	err = p.PublishAll(ctx, records...).FirstErr()
//	receipt, err = c.Publish(ctx, "orders", record) // by a producer that the client keeps
//
// A record may say from when, until when and how urgently workers of shared subscriptions get it, and which topic is told how it ended:
//
//	client.Record{Value: text, DeliverAt: t, ExpiresAt: t.Add(time.Hour), Priority: client.AtPriority(3), ReceiptTo: "receipts"}
//
// A Subscription is a durable, named cursor on every partition. Any number of consumers may join it; each
// partition is handed out to one of them at a time. Acknowledge what is done, in any order.
//
//	s, err := c.Subscribe(ctx, "orders", "billing")
//	for m, err := range s.Messages(ctx) {
//		...
//		err = s.Ack(m)
//	}
//
// Run does that on all partitions in parallel, acknowledges what the handler has done, and finishes what is at work when ctx ends:
//
//	err = s.Run(ctx, func(ctx context.Context, m *client.Message) error { ... })
//
// A Worker takes single messages of a shared subscription: a work queue. Any number of workers, in any number of processes, share all partitions;
// each message goes to one of them at a time, and again when the attempt fails:
//
//	w, err := c.Worker(ctx, "texts", "delivery", client.WithConcurrency(16))
//	err = w.Run(ctx, func(ctx context.Context, j *client.Job) error { ... })
//
// A Request is a record to which a consumer replies, within the time that ctx has:
//
//	reply, err := c.Request(ctx, "prices", record)
//	_, err = c.Reply(ctx, m, client.Record{Value: price}) // by who received m
//
// A Reader reads without a cursor, for example all there is:
//
//	r, err := c.Reader(ctx, "orders", client.StopAtEnd())
//
// Admin creates, describes, alters and deletes topics, lists cursors and asks every broker how it is:
//
//	topic, err := c.Admin().EnsureTopic(ctx, "orders", client.TopicSpec{Partitions: 8, Replicas: 3})
//
// Package clienttest runs a broker inside a test. The programs under examples show how these go together.
//
// # What is promised
//
// A receipt means that the record is on stable storage of a majority of the partition's replicas.
//
// Records of one producer enter a partition in the order of Publish and Send, each once, whatever fails in
// between: batches are sealed once with a place in the producer's sequence, kept until they are
// acknowledged, and sent again as they are, oldest first, after a broken stream, another leader or a lost
// network. Partitions recognise what they have.
//
// Every call ends when its context does. A publish has one of three answers: a receipt; an error with
// NotAppended, which means never; or an error with Unknown. Unknown is rare: all that may pass is retried
// until the context ends. If it ends while the record is in flight, the record keeps its place: later
// records can not overtake it, so the producer goes on trying in the background, until the producer is
// closed (or WithDeliveryTimeout is over). A record that was Unknown may therefore be in the log later, but
// never twice.
//
// A named producer (WithProducerName) continues the sequence of its predecessor, across processes, and
// fences it: the old one fails with ErrFenced and can not append any more. NextSequence tells how far the
// predecessor got, so that a process that reads its input from a file can go on exactly there.
//
// A subscription delivers each partition in offset order. What was acknowledged and committed is never
// delivered again; what was not is, when another consumer takes over (at least once). A consumer keeps its
// place through reconnects and leader changes and is not handed a record twice as long as it is not told
// that it lost the partition (OnRebalance, which also tells when it goes on under another activation: the number to fence
// with, where acknowledged work leaves the process). Acknowledgements for a partition that was lost are dropped.
// Commit waits until what was acknowledged is really committed, and tells, as Close does, when some of it was dropped.
//
// A worker keeps a message until it has said how the attempt ended. Leases are renewed while the worker lives, and verdicts are sent again until a
// majority has them, so a lost connection or leader costs nothing. A message is worked on twice only if its worker died or could not be reached for longer
// than the lease, or took longer than WithJobTimeout; then what the first worker says comes too late, which OnStale and Commit tell. A message ends once:
// acknowledged, rejected, tried too often or expired. JobPolicy says how often and when it is tried, whether messages with the same key wait for each
// other, and where those go that failed. Park makes a key wait until Client.Wake.
//
// # How failures look
//
// They mostly do not. One connection to any broker is enough: it passes on what is for another one, and finds the next
// leader when one dies. While there is a producer or consumer a second connection stands by. Consumers, and who has much to
// send, get one to each leader by themselves if they can reach it (WithWarmConnections asks for more). No broker that is slow or gone holds up
// partitions that others lead. Without news a client notices by a refused packet, a stateless reset or two unanswered
// pings, in about a second; an idle consumer of a broker with hundreds of them takes longer. A broker that goes on
// acknowledging packets is slow, not dead, and has 10 s; one that was slow before is pinged less, down to once in 6 s.
// A process that was suspended reconnects and goes on by itself. Retries begin at once and then
// back off with jitter up to 250 ms, in long outages 1 s; news of a leader ends the delay.
//
// Errors of brokers are *protocol.Error with a stable code; ErrFenced, ErrTopicNotFound and the others of
// this package work with errors.Is. Hooks observe connections, retries, batches, records and messages. Package tracing reports to OpenTelemetry.
//
// # What is bounded
//
//	records without a result, per partition of a producer    WithBufferBytes: Publish and Send wait, at most WithMaxBlock
//	batches in flight, per partition                         WithMaxInFlight
//	bytes sent ahead, per partition of a consumer            WithCredit: the broker waits
//	records handed out and not settled, per partition        WithMaxUnacked: the partition pauses
//	bytes that wait in a worker                              WithCredit: it asks for no more, and gives back what comes all the same
//	goroutines, per open partition of a producer or consumer 3; per broker 4
//
// Bounds count per partition so that a partition that stands still does not stop the others. Close of any
// object waits for its goroutines; Client.Close closes all.
package client
