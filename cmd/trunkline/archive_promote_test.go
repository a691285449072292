package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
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
