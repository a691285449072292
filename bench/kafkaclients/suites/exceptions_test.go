package suites

import (
	"regexp"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// needsRequest lists the tests that need a request. They may fail only while the broker does not advertise it.
var needsRequest = []struct {
	suite, tests string
	request      kmsg.Key
}{
	{"sarama", "TestFuncAdminUpdateFeatures", kmsg.UpdateFeatures},
	{"kafka-python", "test_alter_replica_log_dirs", kmsg.AlterReplicaLogDirs},
	{"kafka-python", "test_describe_metadata_quorum", kmsg.DescribeQuorum},
	{"kafka-python", "test_list_config_resources", kmsg.ListConfigResources},
}

// failsOnKafka lists the tests that Apache Kafka also fails in this setting.
var failsOnKafka = []struct{ suite, tests, reason string }{
	{
		"kafka-go", "TestReaderConsumerGroup/(verify_offset_committed.*|consumer_group_commits_on_close)",
		"the test's own function getOffsets panics",
	},
	{"kafka-go", "TestReaderConsumerGroup/consumer_group_rebalance", "it expects two readers to get equal shares of three partitions"},
	{"kafka-go", "TestReaderReadCompactedMessage", "segment.bytes=200 is below the minimum"},
	{"kafka-go", "TestUnsupportedSASLMechanism|TestWriter/.*SASL_Plain.*", "it needs a second listener with SASL"},
	{"aiokafka", "test_ssl_consume|test_producer_ssl", "it needs a second listener with TLS"},
	{"aiokafka", "test_sender__handler_base_do", "it needs a broker with the ID 0"},
	{"kafka-python", "test_create_partitions", "it needs a broker with the ID 0"},
}

// failsOnTrunkline lists the tests that Apache Kafka passes, and that meet a difference of docs/kafka.md.
var failsOnTrunkline = []struct{ suite, tests, reason string }{
	{"sarama", "TestFuncAdminIncrementalAlterConfigs", "it changes log.cleaner.backoff.ms, and a broker's configuration is read-only"},
	{"sarama", "TestFuncAdminQuotas", "it sets a default quota and one for a client ID, and only named users have quotas"},
	{"kafka-go", "TestClientAlterClientQuotas", "it sets a quota for a client ID, and only named users have quotas"},
}

// exceptionFor returns why a test may fail, or "" if it must pass.
func exceptionFor(suite, test string, advertised map[kmsg.Key]bool) string {
	matches := func(tests string) bool { return regexp.MustCompile(`(^|::)(` + tests + `)($|[/\[])`).MatchString(test) }
	for _, e := range needsRequest {
		if e.suite == suite && matches(e.tests) && !advertised[e.request] {
			return "it needs " + e.request.Name() + ", which is not advertised"
		}
	}
	for _, e := range failsOnKafka {
		if e.suite == suite && matches(e.tests) {
			return "Kafka fails it too, because " + e.reason
		}
	}
	for _, e := range failsOnTrunkline {
		if e.suite == suite && matches(e.tests) && !onKafka {
			return "Trunkline differs from Kafka: " + e.reason
		}
	}
	return ""
}
