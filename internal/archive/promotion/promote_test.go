package promotion

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
)

var levels = protocol.Levels{Lowest: 1, Highest: archive.RevocationsLevel}

// stoppedSites returns a store with the active site a and the standby b. The tests with brokers are in package broker.
func stoppedSites(t *testing.T) (*objectstoretest.Memory, *archive.Archive) {
	store := new(objectstoretest.Memory)
	a := archive.New(store, nil)
	_, err := a.Append(t.Context(), nil, archive.Cut{
		TimeMs: time.Now().UnixMilli(), Timeline: &archive.Timeline{ID: "first", Site: "a"}, Brokers: []protocol.BrokerID{1}, Level: 9,
	})
	require.NoError(t, err)
	for site, serves := range map[string]string{"a": "first", "b": ""} {
		require.NoError(t, Report{Site: site, Member: archive.Member{Broker: 1}, Levels: levels, Serves: serves}.Put(t.Context(), a))
	}
	return store, a
}

func TestARefusedPromotionChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, a := stoppedSites(t)
		before := store.Names("")
		for want, o := range map[string]Options{
			"not the name of a site":   {Site: "../a"},
			"no broker of site c":      {Site: "c", Force: true},
			"already active":           {Site: "a", Force: true},
			"requires --force":         {Site: "b", At: time.Now()},
			"in the future":            {Site: "a", Force: true, At: time.Now().Add(time.Hour)},
			"oldest restorable":        {Site: "a", Force: true, At: time.Now().Add(-time.Hour)},
			"b is still restoring":     {Site: "b"},
			"broker 1 does not answer": {Site: "b", Force: true},
		} {
			_, err := Promote(t.Context(), a, o)
			require.ErrorContains(t, err, want)
			require.Equal(t, before, store.Names(""))
		}
	})
}

func TestRewindsSurviveALostAnswerAndADamagedLastCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, _ := stoppedSites(t)
		a := archive.New(&objectstoretest.Faulty{Store: store, Intercept: func(_ context.Context, c objectstoretest.Call, do func() error) error {
			if err := do(); err != nil || c.Method != "Create" {
				return err
			}
			return errors.New("the answer was lost")
		}}, nil)
		o := Options{Site: "a", Force: true, At: time.Now()}
		time.Sleep(time.Second)
		first, err := Promote(t.Context(), a, o)
		require.NoError(t, err)
		require.Len(t, store.Names("cuts/"), 2)

		require.NoError(t, store.Put(t.Context(), archive.CutName(3), []byte("damaged")))
		second, err := Promote(t.Context(), a, o)
		require.NoError(t, err)
		require.EqualValues(t, 1, second.Timeline.Parent)
		require.Subset(t, second.Timeline.Fences, []string{"first", first.Timeline.ID})
		require.NotEqual(t, first.Timeline.Members[0].DirID, second.Timeline.Members[0].DirID)
	})
}

func TestOnlyACloseAndCompleteSiteIsReady(t *testing.T) {
	for want, change := range map[string]func(*Report){
		"does not answer":  func(r *Report) { r.Request = "earlier" },
		"no space":         func(r *Report) { r.Problem = "no space" },
		"must be upgraded": func(r *Report) { r.Levels.Highest = 8 },
		"still restoring":  func(r *Report) { r.Seq = 0 },
		"is 5s behind":     func(r *Report) { r.LagMs = 5000 },
		"broker 2":         func(r *Report) { r.Brokers = []protocol.BrokerID{1, 2} },
	} {
		site := Site{"b", []Report{{Member: archive.Member{Broker: 1}, Levels: levels, Seq: 7, Brokers: []protocol.BrokerID{1}, Request: "id"}}}
		require.NoError(t, site.CheckReady("id", 9))
		change(&site.Reports[0])
		require.ErrorContains(t, site.CheckReady("id", 9), want)
	}
}

func TestADryRunLeavesAnotherPromotionAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a := stoppedSites(t)
		running := Request{ID: "running", From: "first", Site: "b", ExpiresMs: time.Now().Add(time.Minute).UnixMilli()}
		require.NoError(t, a.PutDocument(t.Context(), requestName, running))
		_, err := Promote(t.Context(), a, Options{Site: "b", DryRun: true})
		require.ErrorContains(t, err, "under way")
		stored, err := ReadRequest(t.Context(), a)
		require.NoError(t, err)
		require.Equal(t, running, stored)
	})
}

func TestSitesAreComparedByWhatClientsUse(t *testing.T) {
	native := Listener{Name: "listen", Issuers: []string{"old"}, Trusted: []string{"old", "new"}}
	rotated, kafka := Listener{Name: "listen", Issuers: []string{"intermediate", "new"}}, Listener{Name: "kafka.listen"}
	site := func(brokers ...[]Listener) (s Site) {
		for i, listeners := range brokers {
			s.Reports = append(s.Reports, Report{Member: archive.Member{Broker: protocol.BrokerID(i + 1)}, Listeners: listeners})
		}
		return s
	}
	plain, both := []Listener{native}, []Listener{native, kafka}
	require.Empty(t, site([]Listener{rotated, kafka}).differences(site(plain)))
	require.Empty(t, site(plain, both).differences(site(both, plain)))
	require.Equal(t, []string{"broker 1 has no listener kafka.listen"}, site(plain, both).differences(site(both, both)))
	require.Equal(t, []string{"broker 1 has no listener kafka.listen"}, site(plain, plain).differences(site(plain, both)))
	require.Empty(t, site(nil).differences(site(both)), "release 0.4 reports no listeners")
	require.Empty(t, site(plain).differences(site(nil)))
}

func TestTheRoomForARestore(t *testing.T) {
	require.NoError(t, Disk{Free: 10, Used: 100, Copies: 3}.check(105, 3), "the replicas make room for their replacements")
	require.ErrorContains(t, Disk{Free: 10, Used: 100, Changing: 50, Copies: 3}.check(100, 3), "second copies")
	require.ErrorContains(t, Disk{Free: 10, Used: 0, Copies: 3}.check(100, 3), "free some space")
	require.NoError(t, Disk{Free: 10, Used: 50, Copies: 3}.check(100, 6))
	require.Error(t, Disk{Free: 10, Used: 50, Copies: 3}.check(100, 4), "fewer brokers have larger shares")
}
