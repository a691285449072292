// Package kafkaclients tests the Kafka listener with real, unmodified clients: kcat, confluent-kafka, kafka-python,
// kafkajs, franz-go, sarama, the Java client, Kafka's command-line tools, Kafka Connect, Kafka Streams and Flink.
//
// `make kafka-clients` installs the clients and runs all tests except those of transactions, which
// `make kafka-exactly-once` runs. Without installed clients, the tests are skipped. The same tests run against Apache
// Kafka, which shows whether a failure is Trunkline's. These variables control them:
//
//	KAFKA_CLIENTS    the directory in which the clients are installed
//	KAFKA_BOOTSTRAP  the addresses of a running cluster of three or more brokers, separated by commas
//	KAFKA_PEER       a profile of bench/driver/kafka without TLS, such as "default": start Apache Kafka instead
//
// The libraries' own test suites run in the package suites.
//
// Each client library has one short program here, and all programs have the same commands:
//
//	produce BOOTSTRAP TOPIC CODEC...  With each codec, send each input line "KEY VALUE" with the header codec=CODEC.
//	consume BOOTSTRAP TOPIC GROUP     Print records as a member of the group. On SIGTERM, commit and leave the group.
//	seek BOOTSTRAP TOPIC OFFSET TIME  Print partition 0's record at the offset, and its first one from the time on.
//
// A record is printed as "PARTITION OFFSET TIME KEY VALUE NAME=VALUE". It has exactly one header, times are
// milliseconds since 1970, and a null key or value is NULL. The programs keep their library's defaults, except that a
// new group starts at the earliest offset.
//
// The programs for Java, confluent-kafka, franz-go and sarama can run an idempotent producer:
//
//	count BOOTSTRAP TOPIC  Send the values 0, 1, 2 and so on, 2 ms apart, until killed. Print those that are acknowledged.
//
// The programs for Java, confluent-kafka and franz-go consume with KIP-848 if GROUP_PROTOCOL is "consumer", and have one
// more command:
//
//	copy BOOTSTRAP TOPIC OUTPUT NAME  Copy keys and values in transactions until killed, and abort every fifth one.
//
// NAME is the group and the transactional ID. The session lasts 6 s, so that a killed member is soon replaced. Each
// transaction stays open for 100 ms after its records are written, so that a kill is likely to interrupt one.
package kafkaclients
