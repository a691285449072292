package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/protocol"
)

func TestAPromotionSaysWhatIsLost(t *testing.T) {
	r := &promotion.Result{From: "east", Timeline: &archive.Timeline{Site: "west", ParentTimeMs: 1500}}
	require.Contains(t, describePromotion(r), "Nothing was lost")
	r.Timeline.Forced, r.Excluded = true, []string{"calls/2"}
	require.Regexp(t, `(?s)site east acknowledged after 1970-01-01T00:00:01.500Z is lost.*calls/2.*stop them`, describePromotion(r))
}

func TestStatusNamesTheStandbyBrokersThatDoNotFollow(t *testing.T) {
	site := promotion.Site{Name: "west", Reports: []promotion.Report{
		{Member: archive.Member{Broker: 1}, TimeMs: 60_000, Seq: 9, LagMs: 2000, Brokers: []protocol.BrokerID{1, 2, 3}},
		{Member: archive.Member{Broker: 2}, Seq: 4},
	}}
	require.Equal(t, []string{
		"west, with 1 of 3 brokers following (2s behind)", "west, broker 2: it has not reported for 1m0s", "west, broker 3: it has not reported",
	}, describeStandby(site, time.Unix(60, 0)))
}

// stoppedSite returns an archive with one cut of the site a, whose broker has reported as release 0.4 does.
func stoppedSite(t *testing.T) (url string, a *archive.Archive) {
	url = "file://" + t.TempDir()
	store, err := objectstore.Open(url)
	require.NoError(t, err)
	a = archive.New(store, nil)
	_, err = a.Append(t.Context(), nil, archive.Cut{
		TimeMs: time.Now().UnixMilli(), Timeline: &archive.Timeline{ID: "first", Site: "a"}, Brokers: []protocol.BrokerID{1}, Level: 9,
	})
	require.NoError(t, err)
	report := promotion.Report{Site: "a", Member: archive.Member{Broker: 1}, Levels: protocol.Levels{Lowest: 9, Highest: 9}, Serves: "first"}
	require.NoError(t, report.Put(t.Context(), a))
	return url, a
}

// rewindLine returns the command that returns a stopped site to its first cut.
func rewindLine(t *testing.T, url string, a *archive.Archive) string {
	first, err := a.Cut(t.Context(), 1)
	require.NoError(t, err)
	return "archive promote " + url + " --site a --force --no-wait --revive-revoked-rights --at " + archiveTime(first.Time()) + " "
}

func TestAScriptIsNotAskedBeforeAPromotion(t *testing.T) {
	url, a := stoppedSite(t)
	require.Regexp(t, `(?s)on broker 1.*will be lost.*nothing was changed`, outputOf(t, "", rewindLine(t, url, a)+"--dry-run"))
	require.Contains(t, outputOf(t, "", rewindLine(t, url, a)), "Site a is active (timeline 1)")
}
