// Package kafkadiff is a differential test: it sends the same requests to Apache Kafka and to Trunkline, and compares
// the answers.
//
//	make kafka-diff SEED=1000 TIME=1h    try new seeds
//	make kafka-diff CASE=/tmp/steps      replay a sequence
//	make kafka-diff-short                run the sequences in testdata, and a few fixed seeds
//	make kafka-diff DIFF_FLAGS=-self     compare Kafka with itself, which tests the test
//
// [Generate] turns a seed into a sequence, [Pair.Run] finds its first difference, and package differential reduces it
// to a few steps, such as these. Once the difference is fixed, save them in testdata.
// The table verbs leads to the arguments.
//
//	create topic=a
//	init by=p id=x
//	produce by=p at=a0 records=k:v
//	end by=p abort
//	fetch at=a0 committed
//	# Fetch.HighWatermark: Kafka 2, Trunkline 1
//
// All fields of a response are compared, with names in place of the IDs that a broker chooses. Fetches are compared as
// a client interprets them. [Permitted] lists the differences that do not count.
//
// No result depends on the speed of the machine:
//
//   - A step ends once its effects are visible: metadata is applied, markers are written, and due responses have arrived.
//   - Once retention or compaction may have removed something from a partition, its contents are no longer compared.
//     They are checked against Kafka's guarantees (model.go), and steps that wait check that the removal happens.
//   - A sequence ends without a verdict when Kafka is free to choose, for example if a timeout may have passed.
//
// Each system is one broker, so failures and replication are left to the simulator and to bench/chaos.
package kafkadiff
