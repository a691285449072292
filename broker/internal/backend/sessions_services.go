package backend

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/broker/internal/mqtt/fanout"
	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/broker/internal/mqtt/session"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// RetainedSuffix follows the name of a topic in that of its bucket of retained messages.
const RetainedSuffix = ".retained"

// SessionsConfig configures the sessions of MQTT clients. Every broker coordinates them, with or without a listener.
type SessionsConfig struct {
	// Partitions and Retention are the settings of the topics that sessions create; default 4 and 7 days.
	Partitions uint32
	Retention  time.Duration
	QueueBytes int64 // for messages that wait to be sent; default 128 MiB

	// OnProblem reports a loss that no client is told of, for the health check. It may be nil, and must not block.
	OnProblem func(kind protocol.Problem, tp protocol.TopicPartition, records uint64, why string)
}

// sessionServices is what the sessions on a broker share.
type sessionServices struct {
	hub         *fanout.Hub
	publisher   *publisher.Publisher
	coordinator *sessionstore.Coordinator
	store       *sessionstore.Client
	manager     *session.Manager
}

func (b *Backend) newSessions() (s sessionServices) {
	cfg := &b.cfg
	s.hub = fanout.New(fanout.Config{
		Read: b.readPartition, OnGap: b.reportSessionGap, Log: cfg.Log, Registerer: cfg.Registerer,
		Topic: func(id protocol.TopicID) *wire.TopicInfo { return b.findTopic(TopicRef{ID: id}) },
	})
	s.publisher = publisher.New(publisher.Config{
		Appender: cfg.Peers, Retained: b.retainedBucket, MaxBatchBytes: cfg.MaxBatchBytes, Now: cfg.Now,
		OnAppend: func(bytes, records int, took time.Duration) {
			b.published.Observe(&Ack{}, bytes, uint32(bytes), uint32(records), took)
		},
	})
	s.coordinator = sessionstore.NewCoordinator(sessionstore.Config{
		Alive: cfg.Alive, PlaceWill: b.placeWill, Appender: cfg.Peers, Publisher: s.publisher, Groups: sessionGroups{b},
		OnDropped: b.reportDroppedMessages, Now: cfg.Now, Log: cfg.Log, Registerer: cfg.Registerer,
		Partition: func(p protocol.Partition) (sessionstore.Partition, bool) {
			if t := cfg.internalTopic(protocol.SessionsTopic); t != nil {
				return cfg.Partitions.Partition(protocol.TopicPartition{Topic: t.ID, Partition: p})
			}
			return nil, false
		},
	})
	s.store = sessionstore.NewClient(cfg.Self, b.updateSessions)
	s.manager = session.New(session.Config{
		Hub: s.hub, Publisher: s.publisher, Store: s.store, Topic: b.sessionTopic, Retained: b.retainedBucket, Evict: b.evictSession,
		Groups: sessionGroups{b}, QueueBytes: cfg.Sessions.QueueBytes, Now: cfg.Now,
	})
	return s
}

func (s *sessionServices) close() {
	s.manager.Close()
	s.store.Close()
	s.coordinator.Close()
	s.publisher.Close()
	s.hub.Close()
}

func (b *Backend) updateSessions(ctx context.Context, r *wire.UpdateSessions) (*wire.SessionsUpdated, error) {
	t := b.cfg.internalTopic(protocol.SessionsTopic) // OpenSession has created it, and it cannot be deleted
	resp, err := b.askLeader(ctx, protocol.TopicPartition{Topic: t.ID, Partition: r.Partition}, &wire.Request{UpdateSessions: r})
	if err != nil {
		return nil, err
	}
	return resp.UpdateSessions, nil
}

// serveEvict takes a session from a connection on this broker.
func (b *Backend) serveEvict(ctx context.Context, r *wire.EvictSession) *wire.EvictSessionOK {
	if r.Deleted {
		b.sessions.manager.Deleted(r.Connection)
		return &wire.EvictSessionOK{}
	}
	return &wire.EvictSessionOK{DiscardWill: b.sessions.manager.Evict(ctx, r.Connection)}
}

// evictSession ignores failures, because the coordinator then displaces the connection without its final state.
func (b *Backend) evictSession(ctx context.Context, on protocol.BrokerID, connection uint64) (discardWill bool) {
	resp, err := b.askBroker(ctx, on, &wire.Request{EvictSession: &wire.EvictSession{Connection: connection}})
	return err == nil && resp.EvictSession.DiscardWill
}

// sessionTopic returns a topic for the messages of sessions, which it creates if necessary.
func (b *Backend) sessionTopic(ctx context.Context, name string) (*wire.TopicInfo, error) {
	c := &b.cfg.Sessions
	t, err := b.ensureTopic(ctx, name, c.Partitions, wire.TopicConfig{RetentionMillis: uint64(c.Retention.Milliseconds())})
	if err == nil && access.IsInternalTopic(t) {
		return nil, protocol.Errorf(protocol.CodeForbidden, "sessions cannot use the internal topic %s", name)
	}
	return t, err
}

// retainedBucket returns the bucket with the retained messages of a topic, which it creates if necessary. It waits for
// the metadata until ctx ends. The error has CodeTopicExists if an ordinary topic has the bucket's name.
func (b *Backend) retainedBucket(ctx context.Context, id protocol.TopicID) (bucket *wire.TopicInfo, err error) {
	for {
		t := b.findTopic(TopicRef{ID: id})
		switch {
		case t == nil && b.cfg.Meta.Deleted(id):
			return nil, protocol.Errorf(protocol.CodeTopicNotFound, "topic %d was deleted", id)
		case t == nil:
			err = protocol.Errorf(protocol.CodeUnavailable, "topic %d is not known here yet", id)
		case t.Config.Compacted:
			return t, nil
		default:
			bucket, err = b.ensureTopic(ctx, t.Name+RetainedSuffix, 1, wire.TopicConfig{Compacted: true})
		}
		if err == nil && !bucket.Config.Compacted {
			return nil, protocol.Errorf(protocol.CodeTopicExists, "retained messages need the topic %s, but it is not compacted", bucket.Name)
		}
		if !errors.Is(err, protocol.ErrUnavailable) || !wait.For(ctx, 100*time.Millisecond) {
			return bucket, err
		}
	}
}
