package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// recoverFrom recovers a site whose first brokers survive.
func (w *siteWorld) recoverFrom(survivors testSite, o client.RecoverOptions, lost ...protocol.BrokerID) (*client.ClusterRecovery, error) {
	survivors.await("runs", func(*Broker) bool { return true })
	ctx, cancel := context.WithTimeout(w.t.Context(), soon)
	defer cancel()
	b := survivors[0].broker.Load()
	token, err := b.dir.OperatorToken()
	require.NoError(w.t, err)
	c, err := connect(ctx, []string{b.Addr()}, trust(b), client.WithToken(token))
	require.NoError(w.t, err)
	defer c.Close(ctx)
	return c.Admin().RecoverCluster(ctx, lost, o)
}

// siteWithCalls returns a site whose topic "calls" has the record "early" on three brokers and in the archive.
func siteWithCalls(t *testing.T, size int) (w *siteWorld, a testSite) {
	w = newSiteWorld(t)
	a = w.configure("a", size, func(c *Config) { *c = withoutRebalancing(*c) })
	a.start()
	a.awaitServing()
	w.createTopic(a, "calls", 3)
	w.publish(a, "early")
	w.awaitCopied(a, nil)
	time.Sleep(3 * time.Second) // All brokers report.
	return w, a
}

func TestARecoveryTakesFromTheArchiveWhatTheSurvivorLacks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a := siteWithCalls(t, 3)
		a[:1].stop()
		w.createTopic(a[1:], "late", 3)
		w.publish(a[1:], "missed")
		w.awaitCopied(a[1:], nil)
		a.stop()
		a[:1].start()
		before := w.store.Names("")
		plan, err := w.recoverFrom(a[:1], client.RecoverOptions{DryRun: true}, 2, 3)
		require.NoError(t, err)
		require.NotZero(t, plan.Archived)
		require.Equal(t, before, w.store.Names(""))

		done, err := w.recoverFrom(a[:1], client.RecoverOptions{}, 2, 3)
		require.NoError(t, err)
		require.Equal(t, plan.Archived, done.Archived)
		a[:1].awaitServing()
		w.publish(a[:1], "new")
		w.requireValues(a[:1], "early", "missed", "new")
		_, exists := a[0].broker.Load().meta.Image().TopicNamed("late")
		require.True(t, exists)
		require.Empty(t, a.setAside())

		// One lost broker is replaced, and the other returns after all.
		a[1].cfg.DataDir = tempDir(t)
		a[1:].start()
		a.await("has joined", func(b *Broker) bool { return !b.Standby() && len(b.meta.Image().Brokers()) == 3 && b.Ready() == nil })
		w.requireValues(a, "early", "missed", "new")
	})
}

func TestARecoveryKeepsWhatOnlyTheSurvivorHas(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a := siteWithCalls(t, 3)
		a.setStore(false)
		w.publish(a, "unarchived")
		time.Sleep(time.Second)
		a[1:].stop()
		_, err := w.recoverFrom(a[:1], client.RecoverOptions{}, 2, 3)
		require.ErrorContains(t, err, "cannot be read")
		a.setStore(true)
		done, err := w.recoverFrom(a[:1], client.RecoverOptions{}, 2, 3)
		require.NoError(t, err)
		require.Zero(t, done.Archived)
		w.requireValues(a[:1], "early", "unarchived")
	})
}

func TestARecoveryDoesNotRewindServingPartitionsUnasked(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a := siteWithCalls(t, 3)
		_, err := a[0].broker.Load().meta.CreateTopic(t.Context(), wire.CreateTopic{
			Name: "solo", Partitions: 1, Replicas: 1, Assignment: &wire.Assignment{Partitions: [][]protocol.BrokerID{{3}}},
		})
		require.NoError(t, err)
		_, err = w.connect(a).Publish(t.Context(), "solo", client.Record{Value: []byte("archived")})
		require.NoError(t, err)
		w.awaitCopied(a, nil)
		a[2:].stop()
		time.Sleep(10 * time.Second)
		_, err = w.recoverFrom(a[:2], client.RecoverOptions{}, 3)
		require.ErrorContains(t, err, "--source archive")
	})
}

func TestARecoveryRefusesToChooseBetweenTwoLosses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a := siteWithCalls(t, 3)
		_, err := a[0].broker.Load().meta.CreateTopic(t.Context(), wire.CreateTopic{
			Name: "solo", Partitions: 1, Replicas: 1, Assignment: &wire.Assignment{Partitions: [][]protocol.BrokerID{{3}}},
		})
		require.NoError(t, err)
		_, err = w.connect(a).Publish(t.Context(), "solo", client.Record{Value: []byte("archived")})
		require.NoError(t, err)
		w.awaitCopied(a, nil)
		a.setStore(false)
		w.publish(a, "unarchived")
		time.Sleep(time.Second)
		a[1:].stop()
		time.Sleep(5 * time.Second) // A round that has taken its positions needs no majority to finish.
		a.setStore(true)
		_, err = w.recoverFrom(a[:1], client.RecoverOptions{}, 2, 3)
		require.ErrorContains(t, err, "in solo/0")
		require.ErrorContains(t, err, "`trunkline cluster recover --lost 2,3 --source archive`")

		_, err = w.recoverFrom(a[:1], client.RecoverOptions{Source: wire.RecoverFromArchive}, 2, 3)
		require.NoError(t, err)
		a[:1].awaitServing()
		w.requireValues(a[:1], "early")
		require.Len(t, a.setAside(), 1, "the partition with the unarchived record")
		r, err := w.connect(a[:1]).Reader(t.Context(), "solo", client.StartAt(client.Earliest()), client.StopAtEnd())
		require.NoError(t, err)
		defer r.Close(t.Context())
		m, err := r.Receive(t.Context())
		require.NoError(t, err)
		require.Equal(t, "archived", string(m.Value))
	})
}
