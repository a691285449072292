package model

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVoterRules(t *testing.T) {
	for _, c := range []struct {
		zones              string
		voters             []int
		replicas, shrunkTo int
		broken             string
	}{
		{"aaabc", []int{0, 3, 4}, 3, 0, ""},
		{"aabbc", []int{0, 3, 4}, 3, 0, "pending-voters"},
		{"aabc", []int{0, 1, 2}, 3, 0, "pending-voters"},
		{"aaaa", []int{0, 1, 2, 3}, 3, 0, "pending-voters"},
		{"aaa", []int{0, 1, 2}, 1, 0, "pending-replicas"},
		{"aa", []int{0, 1}, 2, 2, ""},
		{"aa", []int{0}, 2, 2, "voters-dropped"},
	} {
		l := Layout{Final: true, Voters: c.voters, ShrunkTo: c.shrunkTo, Zones: map[int]string{}, Replicas: map[string]int{"mqtt": c.replicas}}
		for id, zone := range c.zones {
			l.Zones[id] = string(zone)
		}
		s := newStory(Topic{}, Settings{})
		s.Layouts = []Layout{{Voters: []int{0, 1, 2}}, l}
		require.Equal(t, c.broken, strings.Join(s.rules(), " "), "%+v", c)
	}
}

func TestOnlyASmallerSiteJustifiesMissingReplicas(t *testing.T) {
	justified := func(restores, promotions, unplaced int) bool {
		h := &History{Restores: make([]*Restore, restores), Promotions: make([]*Promotion, promotions), Health: []*Health{{Unplaced: unplaced}}}
		return (&checker{History: h}).justifies("too_few_replicas")
	}
	require.True(t, justified(1, 0, 0))
	require.True(t, justified(0, 1, 0))
	require.False(t, justified(1, 1, 1))
	require.False(t, justified(0, 0, 0))
}
