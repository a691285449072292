package native

import (
	"crypto/sha256"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// as connects a client with a token.
func (w *world) as(token string) (*transporttest.Client, *lane) {
	c := w.dial()
	l := w.lane(c)
	l.greet(token, protocol.FeatureMetadataChanges)
	return c, l
}

// greet says hello with a token.
func (l *lane) greet(token string, features ...string) {
	l.t.Helper()
	l.send(protocol.KindHello, &wire.Hello{MinVersion: 1, MaxVersion: 1, Token: []byte(token), Features: features})
	l.want(protocol.KindHelloOK, &wire.HelloOK{})
}

// TestTopicsOfOthersAreNotThere: neither asked for nor told, by name or among all.
func TestTopicsOfOthersAreNotThere(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Meta.Add(wire.TopicInfo{ID: 2, Name: "u1", Partitions: make([]wire.PartitionInfo, 1)})
		w.Govern(backendtest.EveryRole())
		require.Eventually(t, func() bool { // news of the metadata are collected for a moment
			w.srv.hubs[""].mu.Lock()
			defer w.srv.hubs[""].mu.Unlock()
			return w.srv.hubs[""].now.Topic("u1") != nil
		}, patience, time.Millisecond)
		c, ctl := w.as("stranger")
		names := func(topics []wire.TopicInfo) (all []string) {
			for _, t := range topics {
				all = append(all, t.Name)
			}
			return all
		}
		require.Equal(t, []string{"u1"}, names(w.request(c, &wire.Request{Metadata: &wire.MetadataRequest{}}).Metadata.Topics))
		named := w.request(c, &wire.Request{Metadata: &wire.MetadataRequest{Named: true, Topics: []string{"t", "u1"}}}).Metadata
		require.Equal(t, []string{"u1"}, names(named.Topics))
		require.Equal(t, []string{"t"}, named.Missing)

		ctl.send(protocol.KindMetadataSubscribe, &wire.MetadataSubscribe{Changes: true, Named: true, Topics: []string{"t", "u1"}})
		var brokers wire.Metadata
		ctl.want(protocol.KindMetadata, &brokers)
		require.Equal(t, []string{"t"}, ctl.wantChange().GoneTopics)
		require.Equal(t, []string{"u1"}, names(ctl.wantChange().Topics))

		// A right that comes later makes the topic appear.
		w.Govern(map[string][]wire.Rule{"stranger": {{Role: protocol.RoleManage, Topics: "*"}}})
		ctl.want(protocol.KindMetadata, &brokers)
		require.Equal(t, []string{"t"}, names(ctl.wantChange().Topics))
	})
}

// TestRevocationEndsWhatIsOpen: for the one concerned, and for nobody else.
func TestRevocationEndsWhatIsOpen(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		open := func(who string, tp protocol.TopicPartition) *transporttest.Client {
			c, _ := w.as(who)
			l := w.produce(c, tp, 7)
			l.batch(7, 0, 1, 10)
			l.wantAck()
			return c
		}
		publisher, manager := open("publish", tp0), open("manage", tp1)
		ended := func(c *transporttest.Client) {
			t.Helper()
			select {
			case <-c.Context().Done():
			case <-time.After(patience):
				require.Fail(t, "the client is still there")
			}
		}
		w.Govern(map[string][]wire.Rule{"publish": {{Role: protocol.RolePublish, Topics: "v"}}})
		ended(publisher)
		c, _ := w.as("publish")
		l := w.lane(c)
		l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: 7})
		require.Contains(t, l.wantError(protocol.CodeForbidden).Message, "publish may not publish #1; it may publish v")

		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "publish", func() (*wire.Identity, error) { return nil, nil }))
		ended(c)
		require.NoError(t, manager.Context().Err())
	})
}

// TestFastPublishersAreSlowedDown: what is above the quota is acknowledged later, and nothing is refused.
func TestFastPublishersAreSlowedDown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		sum := sha256.Sum256([]byte("slow"))
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "slow", func() (*wire.Identity, error) {
			return &wire.Identity{Name: "slow", Rules: backendtest.EveryRole()["publish"], Quota: wire.Quota{RecordsPerSecond: 100, Connections: 1},
				Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
		}))
		c, _ := w.as("slow")
		l := w.produce(c, tp0, 7)
		began := time.Now()
		for i := range 15 {
			l.batch(7, protocol.Sequence(10*i), 10, 10)
		}
		for range 15 {
			ack := l.wantAck()
			require.Zero(t, ack.Code)
			require.Equal(t, []uint32{0, 20}, []uint32{ack.BatchBytes, ack.BatchRecords}, "it is asked for smaller batches")
		}
		require.Greater(t, time.Since(began), 300*time.Millisecond, "100 at once, and 40 more before the last batch is read")
		var used access.Usage
		w.backend.Usage(func(account string, u access.Usage) {
			if account == "slow" {
				used = u
			}
		})
		require.Equal(t, 1, used.Connections)
		require.Positive(t, used.Paused)
		require.GreaterOrEqual(t, used.PublishedRecords, uint64(140), "the last batch is counted after it was handed over")

		w.holdHangUps()
		second := w.lane(w.dial())
		second.send(protocol.KindHello, &wire.Hello{MinVersion: 1, MaxVersion: 1, Token: []byte("slow")})
		second.wantError(protocol.CodeTooManyConns)
	})
}

// TestCredentialsThatEnd are known while clients use them, so that somebody can be warned.
func TestCredentialsThatEnd(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		sum := sha256.Sum256([]byte("short"))
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "billing", func() (*wire.Identity, error) {
			return &wire.Identity{Name: "billing", Credentials: []wire.Credential{{Name: "token-1", Proof: protocol.ProofToken, Hash: sum[:], ExpiresMillis: 1e6}}}, nil
		}))
		w.Govern(backendtest.EveryRole())
		w.as("short")
		w.as("publish")
		ending := map[string]time.Time{}
		w.backend.Expiring(func(credential string, ends time.Time) { ending[credential] = ends })
		require.Equal(t, map[string]time.Time{"token token-1 of billing": time.UnixMilli(1e6)}, ending)
	})
}

// TestWhoWouldBeCutOff: by what they do now, whatever else their rules allow.
func TestWhoWouldBeCutOff(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		require.NoError(t, w.Meta.SwitchAccess(t.Context(), false))
		publish := func(who string) *transporttest.Client {
			c, _ := w.as(who)
			w.produce(c, tp0, 7)
			return c
		}
		publish("publish")
		publish("stranger")
		c := publish("")
		var why []string
		for _, o := range w.request(c, &wire.Request{ListClients: &wire.ListClients{}}).ListClients.Clients {
			why = append(why, o.CutOff)
		}
		require.Equal(t, []string{"", "stranger may not publish t", "no identity"}, why)

		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), protocol.Anonymous, func() (*wire.Identity, error) {
			return &wire.Identity{Name: protocol.Anonymous, Rules: []wire.Rule{{Role: protocol.RolePublish, Topics: "*"}}}, nil
		}))
		require.Empty(t, w.request(c, &wire.Request{ListClients: &wire.ListClients{}}).ListClients.Clients[2].CutOff)

		publish("a typo") // is not anonymous
		require.Equal(t, "its token is not valid here", w.request(c, &wire.Request{ListClients: &wire.ListClients{}}).ListClients.Clients[3].CutOff)
	})
}

// TestAWorkerNeedsItsDeadLetterTopic for as long as it works: it must not be found out when the next leader refuses it.
func TestAWorkerNeedsItsDeadLetterTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		require.NoError(t, w.Meta.SwitchAccess(t.Context(), false))
		c, _ := w.as("consume")
		l := w.lane(c)
		l.send(protocol.KindWorkOpen, &wire.WorkOpen{Topic: tp0.Topic, Subscription: "billing", Worker: "w", Broker: 1, Policy: &wire.Policy{DeadLetterTo: "u"}})
		l.want(protocol.KindWorkOpenOK, new(wire.WorkOpenOK))
		worker := w.request(c, &wire.Request{ListClients: &wire.ListClients{}}).ListClients.Clients[0]
		require.Equal(t, "consume may not publish u", worker.CutOff)
		require.Zero(t, worker.Producing)
	})
}

// TestAQuotaIsRaisedWhileSomebodyWaitsForIt: they go on at the new one, and not when the old one would have let them.
func TestAQuotaIsRaisedWhileSomebodyWaitsForIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		limit := func(perSecond uint64) {
			sum := sha256.Sum256([]byte("slow"))
			require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "slow", func() (*wire.Identity, error) {
				return &wire.Identity{Name: "slow", Rules: backendtest.EveryRole()["publish"], Quota: wire.Quota{RecordsPerSecond: perSecond},
					Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
			}))
		}
		limit(1)
		c, _ := w.as("slow")
		l := w.produce(c, tp0, 7)
		l.batch(7, 0, 1000, 10)
		require.Zero(t, l.wantAck().Code)
		l.batch(7, 1000, 1, 10)
		time.Sleep(50 * time.Millisecond) // it waits for a quarter of an hour
		limit(1000)
		require.Zero(t, l.wantAck().Code)
	})
}

// TestQuotaOfTopics: partitions and what retention leaves are counted over all topics that the account manages.
func TestQuotaOfTopics(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		sum := sha256.Sum256([]byte("acme"))
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "acme", func() (*wire.Identity, error) {
			return &wire.Identity{Name: "acme", Rules: []wire.Rule{{Role: protocol.RoleManage, Topics: "acme.*"}}, Quota: wire.Quota{Partitions: 5, StoredBytes: 1000},
				Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
		}))
		c, _ := w.as("acme")
		create := func(name string, partitions uint32, retention uint64) *wire.Error {
			return w.request(c, &wire.Request{CreateTopic: &wire.CreateTopic{Name: name, Partitions: partitions, RequestID: uint64(50 + len(name)),
				Config: wire.TopicConfig{RetentionBytes: retention}}}).Error
		}
		require.Contains(t, create("acme.a", 3, 0).Message, "needs a size limit")
		require.Nil(t, create("acme.a", 3, 200))
		require.Contains(t, create("acme.bb", 3, 10).Message, "would have 6 partitions, its quota is 5")
		require.Contains(t, create("acme.bb", 2, 201).Message, "could store 1002 bytes")
		require.Nil(t, create("acme.bb", 2, 200))
		four, less := uint32(4), uint64(100)
		alter := func(r wire.AlterTopic) *wire.Error { return w.request(c, &wire.Request{AlterTopic: &r}).Error }
		require.Contains(t, alter(wire.AlterTopic{Name: "acme.a", Partitions: &four}).Message, "partitions")
		require.Nil(t, alter(wire.AlterTopic{Name: "acme.a", RetentionBytes: &less}))
	})
}

// TestTopicsThatAreCreatedAtOnce share the quota, too.
func TestTopicsThatAreCreatedAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		sum := sha256.Sum256([]byte("acme"))
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "acme", func() (*wire.Identity, error) {
			return &wire.Identity{Name: "acme", Rules: []wire.Rule{{Role: protocol.RoleManage, Topics: "acme.*"}}, Quota: wire.Quota{Partitions: 3},
				Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
		}))
		c, _ := w.as("acme")
		w.Meta.CreateDelay = 10 * time.Millisecond
		var all []*lane
		for i := range 10 {
			l := w.lane(c)
			l.send(protocol.KindRequest, &wire.Request{CreateTopic: &wire.CreateTopic{Name: fmt.Sprint("acme.", i), Partitions: 1, RequestID: uint64(100 + i)}})
			l.half()
			all = append(all, l)
		}
		created := 0
		for _, l := range all {
			var resp wire.Response
			if l.want(protocol.KindResponse, &resp); resp.Error == nil {
				created++
			}
		}
		require.Equal(t, 3, created)
	})
}

// TestRightsOnATopicThatIsToCome: who opens a stream before this broker has heard of the topic is judged when it has, and not let in unseen.
func TestRightsOnATopicThatIsToCome(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newPair(t, nil)
		w := p.near
		w.Govern(backendtest.EveryRole())
		w.Host(protocol.TopicPartition{Topic: 2}, backendtest.NewPartition(t))
		c := w.dial()
		w.lane(c).greet("stranger", protocol.FeatureRelay)
		streams := map[protocol.Kind]message{
			protocol.KindProduceOpen: &wire.ProduceOpen{Topic: 2, Producer: 7},
			protocol.KindConsumeOpen: &wire.ConsumeOpen{Topic: 2, CreditBytes: 1},
		}
		var early []*lane
		for kind, open := range streams {
			l := w.lane(c)
			l.send(kind, open)
			early = append(early, l)
		}
		time.Sleep(50 * time.Millisecond) // they wait
		w.Meta.Add(wire.TopicInfo{ID: 2, Name: "secret", Partitions: make([]wire.PartitionInfo, 1)})
		for _, l := range early {
			l.wantError(protocol.CodeForbidden)
		}
	})
}

// TestIDsThatAreToCome: they are easy to guess, and deleting one must not hit the topic that gets it a moment later.
func TestIDsThatAreToCome(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		c, _ := w.as("stranger")
		remove := func(id protocol.TopicID) *wire.Error {
			return w.request(c, &wire.Request{DeleteTopic: &wire.DeleteTopic{ID: id}}).Error
		}
		require.Equal(t, protocol.CodeTopicNotFound, remove(2).Code)
		require.Nil(t, remove(40), "it was deleted before")
		l := w.lane(c)
		l.send(protocol.KindJoin, &wire.Join{Topic: 2, Subscription: "s", Consumer: "c", Broker: 2})
		l.wantError(protocol.CodeUnavailable)
	})
}

// TestNobodyPassesForABroker: the IDs of producers inside the brokers follow from their names, and who opened one would end it.
func TestNobodyPassesForABroker(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		l := w.lane(c)
		l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: protocol.InternalProducer("audit/1"), ProducerEpoch: 1<<32 - 1})
		l.wantError(protocol.CodeForbidden)
	})
}

// TestNobodyPassesForAnotherProducer, though both may publish to the topic.
func TestNobodyPassesForAnotherProducer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(map[string][]wire.Rule{"publish": {{Role: protocol.RolePublish, Topics: "*"}}})
		c, _ := w.as("publish")
		l := w.lane(c)
		l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: backendtest.ForeignProducer, ProducerEpoch: 1<<32 - 1})
		l.wantError(protocol.CodeForbidden)
	})
}

// TestABrokerThatWasAway: while it was, access control was turned on, or somebody's rights were taken back. Until it has heard of that, it lets them
// change nothing.
func TestABrokerThatWasAway(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Meta.OnSync = func() { w.Govern(backendtest.EveryRole()) }
		create := &wire.Request{CreateTopic: &wire.CreateTopic{Name: "new", Partitions: 1, RequestID: 90}}
		unknown, _ := w.connect()
		w.holdHangUps()
		require.Equal(t, protocol.CodeClosing, w.request(unknown, create).Error.Code)

		w.Meta.OnSync = func() { w.Govern(map[string][]wire.Rule{"manage": backendtest.EveryRole()["consume"]}) }
		w.Govern(map[string][]wire.Rule{"manage": {{Role: protocol.RoleManage, Topics: "*"}}})
		manager, _ := w.as("manage")
		require.Equal(t, protocol.CodeForbidden, w.request(manager, create).Error.Code)
		require.Nil(t, w.Meta.Metadata().Topic("new"))
	})
}

// TestAuthorize: an open cluster lets nobody in by other ways who has shown nothing.
func TestAuthorize(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var audit backendtest.AuditLog
		w := newWorld(t, func(c *config) { c.Audit = audit.Record })
		may := func(token string) error {
			return w.backend.Authorize(t.Context(), "192.0.2.1:5", token, protocol.RoleObserve)
		}
		require.ErrorIs(t, may(""), protocol.ErrUnauthorized)
		audit.RequireOne(t, "observe | admin port | "+protocol.CodeUnauthorized.String())
		w.Govern(backendtest.EveryRole())
		require.NoError(t, may("observe"))
		require.ErrorIs(t, may("publish"), protocol.ErrForbidden)
		audit.RequireRefusal(t, true, "publish", "metrics")
		require.ErrorIs(t, may(""), protocol.ErrUnauthorized)
		require.NoError(t, w.Meta.SwitchAccess(t.Context(), false))
		require.ErrorIs(t, may("no such token"), protocol.ErrUnauthorized)
		require.NoError(t, may("publish"), "everybody who is known may do everything now")
	})
}

// TestASlowCheckUndoesNoRevocation: a request has the client looked at again, and its rights are taken away in the middle of that.
func TestASlowCheckUndoesNoRevocation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var during atomic.Pointer[func()]
		w := newWorld(t, func(c *config) {
			c.Now = func() time.Time { // which a check asks for when it has the table
				if f := during.Swap(nil); f != nil {
					(*f)()
				}
				return time.UnixMilli(6)
			}
		})
		w.Govern(backendtest.EveryRole())
		client, _ := w.as("manage")
		w.request(client, &wire.Request{Metadata: &wire.MetadataRequest{}}) // the hello's own check is over
		c := w.srv.all()[0]
		var revoked sync.WaitGroup
		revoked.Add(1)
		during.Store(new(func() {
			defer revoked.Done()
			w.Govern(map[string][]wire.Rule{"manage": nil})
			// Let the revocation's check overtake this one if it can. Sleeping would hang: the simulated clock stands
			// still while that check waits for a mutex.
			for range 1000 {
				runtime.Gosched()
			}
		}))
		w.backend.Recheck()
		revoked.Wait()
		require.Eventually(t, func() bool { return !c.principal.TopicFilter()("t") }, patience, time.Millisecond)
	})
}

// TestWhoBecomesAnotherIsToldWhy: while access control is off, a broker that starts lets clients in before it has applied the log with the identities.
func TestWhoBecomesAnotherIsToldWhy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		sum := sha256.Sum256([]byte("shared"))
		for want, before := range map[string]string{
			"before it knew its credential, as happens just after a start, and knows it as $broker-3 now": "",
			"was let in as $broker-1, and its credential is that of $broker-3 now":                        access.Local(1),
		} {
			w := newWorld(t, nil)
			give := func(name string) {
				require.NoError(t, w.Meta.ChangeIdentity(t.Context(), name, func() (*wire.Identity, error) {
					return &wire.Identity{Name: name, Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
				}))
			}
			if before != "" {
				give(before)
			}
			w.as("shared")
			c := w.srv.all()[0]
			give(access.Local(3))
			w.backend.Recheck()
			require.ErrorContains(t, c.why(), want+"; it only has to connect again")
		}
	})
}
