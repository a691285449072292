package model

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReplacedBrokerRules(t *testing.T) {
	for broken, e := range map[string]Event{
		"":                       {Span: Span{0, time.Second}},
		"replaced-broker-serves": {Span: Span{0, time.Second}, Value: 1},
		"replaced-broker-runs":   {Span: Span{0, time.Minute}},
	} {
		s := newStory(Topic{}, Settings{})
		e.Kind, s.Events = FormerRuns, append(s.Events, &e)
		require.Equal(t, broken, strings.Join(s.rules(), " "))
	}
}
