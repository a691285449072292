//go:build !synctests

package sim

const franzSupportsSynctest = false
