# The differential test against Apache Kafka. `go doc ./bench/kafkadiff` describes it.
KAFKA_DIFF = TRUNKBENCH_PEERS=$(abspath $(PEERS)) $(GO_TEST) -tags $(TEST_TAGS) -count 1 -v -timeout 0 -run TestDifferential ./bench/kafkadiff

.PHONY: kafka-diff kafka-diff-short

kafka-diff: build peer-kafka ## compare the answers to random requests with Apache Kafka's, from SEED on for TIME (default 10m), or replay the file CASE (DIFF_FLAGS)
	$(KAFKA_DIFF) $(if $(CASE),-cases '$(abspath $(CASE))',-seed $(SEED) -time $(or $(TIME),10m)) $(DIFF_FLAGS)

kafka-diff-short: build peer-kafka ## compare the answers to the saved sequences and a few fixed seeds with Apache Kafka's; one minute
	$(KAFKA_DIFF) -cases 'testdata/*.steps' -seeds 40 -shrink 30s
