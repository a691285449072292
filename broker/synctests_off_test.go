//go:build !synctests

package broker

const franzSupportsSynctest = false
