package native

import (
	"math"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/feed"
	"github.com/trunkline/trunkline/internal/framesink"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// newQueues returns the shared subscriptions of the partitions that are led here.
func (s *Server) newQueues() *queue.Manager {
	cfg := s.cfg.Queue
	topic := func(id protocol.TopicID) wire.TopicInfo {
		t, _ := s.cfg.Meta.Topic(id)
		return t
	}
	cfg.Partitions = func(id protocol.TopicID) int { return len(topic(id).Partitions) }
	cfg.TopicName = func(id protocol.TopicID) string { return topic(id).Name }
	cfg.Partition = func(tp protocol.TopicPartition) (queue.Partition, bool) { return s.cfg.Partitions.Partition(tp) }
	cfg.ResolveOffset = func(p queue.Partition, from wire.From) (protocol.Offset, error) {
		return feed.ResolveOffset(p.(backend.Partition), from) // it comes from Partition above
	}
	cfg.Consumers = func(tp protocol.TopicPartition, subscription string) []string {
		_, names := s.feed.Consumers(tp, subscription)
		return names
	}
	cfg.Registry = s.registry
	cfg.AcceptsReceipts = func(topic string) bool { return s.book.Table().Receives(topic) }
	cfg.Authorize, cfg.TopicsWithPrefix, cfg.IdentitiesWithPrefix = s.authorize, s.topicsWithPrefix, s.identitiesWithPrefix
	cfg.Now, cfg.Log, cfg.Registerer, cfg.MaxBatchBytes = s.cfg.Now, s.cfg.Log, s.cfg.Registerer, s.cfg.Limits.MaxBatchBytes
	return queue.New(cfg)
}

// work serves a work stream: messages go out, and what became of them comes in.
func (c *conn) work(st *stream, body []byte) error {
	var open wire.WorkOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	done, err := c.begin(protocol.RoleConsume, open.Topic, open.Subscription)
	if err != nil {
		return err
	}
	defer done()
	lettersDone, err := c.beginLetters(&open)
	if err != nil {
		return err
	}
	defer lettersDone()
	if open.Policy != nil {
		c.sign(open.Policy, open.Topic, open.Subscription, false)
	}
	if open.Broker != c.srv.cfg.Self {
		return c.openAt(open.Broker, st, protocol.KindWorkOpen, body)
	}
	tp := protocol.TopicPartition{Topic: open.Topic}
	if _, known := c.srv.cfg.Meta.Topic(open.Topic); !known {
		_, err := c.srv.cfg.Find(tp)
		return err
	}
	ctx, cancel := c.openContext(st, c.srv.cfg.Limits.RequestTimeout)
	worker, ok, err := c.srv.queues.Open(ctx, &open)
	cancel()
	if err != nil {
		return err
	}
	defer worker.Close()
	if err := st.writeFrame(protocol.KindWorkOpenOK, &ok); err != nil {
		return err
	}
	c.runStream(st, tp, workerRecipient{worker}, func() error { return c.readWorker(st, worker) })
	return nil
}

type workerRecipient struct{ *queue.Worker }

func (r workerRecipient) fill(s *framesink.Sink) error { return r.Fill(s) }

// readWorker takes the worker's frames until the stream ends or breaks a rule.
func (c *conn) readWorker(st *stream, worker *queue.Worker) error {
	r := frame.NewReader(st)
	r.Only(protocol.KindSettle)
	for {
		_, body, err := r.Next()
		if err != nil {
			return err
		}
		c.heard.Store(true)
		var m wire.Settle
		if err := m.Decode(body); err != nil {
			return err
		}
		if err := c.maySettle(&m); err != nil {
			return err
		}
		if err := worker.Settle(c.ctx, &m); err != nil {
			return err
		}
	}
}

// forAll is the leadership of a stream that is for all partitions of a broker: it does not end with that of any.
var forAll = wire.Leader{Epoch: math.MaxUint64}
