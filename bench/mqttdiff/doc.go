// Package mqttdiff is a differential test: it takes the same steps with MQTT clients of Mosquitto and of a Trunkline
// cluster with three brokers, and compares what the clients receive.
//
//	make mqtt-diff SEED=1000 TIME=30m          try a new seed every three seconds
//	make mqtt-diff DIFF_FLAGS='-interval 0'    try seeds as fast as the machine allows
//	make mqtt-diff CASE=/tmp/steps             replay a sequence
//	make mqtt-diff-short                       run the sequences in testdata, and a few fixed seeds
//
// [Generate] turns a seed into a sequence, [Pair.Run] finds its first difference, and package differential reduces it
// to a few steps, such as these. Once the difference is fixed, save them in testdata. The table verbs leads to the
// arguments. If a packet never arrives, a shorter -patience lets the reduction get further.
//
//	connect
//	publish to=x,y/1
//	# Delivered[observer]: Mosquitto m1 m2, Trunkline m2 m1
//
// The test compares reason codes, the ends of connections, and the order, flags and properties of messages. It ignores
// packet IDs, aliases, reason strings and the limits that a server announces. [Permitted] lists the other differences.
//
// No result depends on the speed of the machine:
//
//   - An observer subscribes to every name. Once it has the messages of a step, it publishes a barrier, and each device
//     reads up to that. This relies on the order between names that a topic with one partition gives.
//   - An expiry or a delay is either longer than the sequence, or ends within the next step "wait".
//   - A sequence ends without a verdict if such an interval may have ended earlier, if the machine has stalled for
//     many seconds, or if a server is free to choose.
//
// No broker fails in this test, and clients have no keep-alive. The simulator and bench/chaos cover failures.
package mqttdiff
