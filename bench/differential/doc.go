// Package differential runs differential tests, which send the same steps to Trunkline and to a peer, and compare the
// answers. Packages kafkadiff and mqttdiff supply the steps of their protocols.
//
// A [Suite] turns seeds and files into sequences, and runs them on a [Pair]. The pair uses [Compare] and its
// [Permissions] to find the first difference. The suite replays it, reduces it with [Shrink], and reports each kind once.
//
// The package registers flags, so only tests should link it.
package differential
