// Package suites runs the test suites of franz-go, kafka-go, sarama, aiokafka and kafka-python against the Kafka listener.
//
// `make kafka-suites` downloads them at pinned versions into bin/. It fails on any failure that exceptions_test.go does
// not list. With KAFKA_PEER=default, the same tests run against Apache Kafka, which shows whether a failure is
// Trunkline's. TESTS selects tests by a regular expression. Their output is kept in bin/kafka-clients/suites/logs.
//
// The suites insist on fixed ports, so everything runs in a network namespace that has only a loopback interface. Each
// suite gets a new cluster of the shape that it expects. Its files are not changed, but what would start Kafka in
// Docker is replaced. Test files about TLS and SASL are left out, because they configure Kafka itself. Only the root
// package of kafka-go and the package kgo of franz-go are tested, including their tests that need no broker.
package suites
