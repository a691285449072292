package controller

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestANewTopicIsNotAboutAllReplicas: else creating one takes the longer the more there are.
func TestANewTopicIsNotAboutAllReplicas(t *testing.T) {
	rig := newRig(t)
	rig.meta.register(1)
	rig.meta.create("old", 50, 1)
	r := newReconciler(&Controller{cfg: Config{Self: 1}}, map[uint64]onDisk{7: {dir: true}}, nil)
	r.adopt(rig.meta.service.Image())
	for _, s := range r.dirty {
		s.dirty = false
	}
	r.dirty = nil
	rig.meta.create("new", 2, 1)
	r.adopt(rig.meta.service.Image())
	require.Len(t, r.dirty, 3, "the new ones, and what nobody wants")
}
