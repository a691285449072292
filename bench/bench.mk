# Benchmarks, and the other systems that they compare. docs/benchmarks.md has the results.
BENCH_SHORT := publish-256b-4p,publish-1k-4p,sync-1p,rate-300
BENCH_ALL   := publish-256b-1p,publish-256b-4p,publish-1k-1p,publish-1k-4p,sync-1p,sync-16p,e2e-half,e2e-half-1k,rate-300,rate-1k,rate-10k,fanout-1,fanout-2,fanout-4,catchup-1g,partitions-1,partitions-8,partitions-64,partitions-256,jobs,jobs-spread,jobs-300,kv-put,kv-get,fanout-keys,overload,failover
BENCH_PEERS := trunkline,jetstream:*,kafka:*,rabbitmq:*,etcd
OVERLOAD_PEERS := trunkline,jetstream,rabbitmq,kafka:tls-flush
OUT         := trunkbench-out
STAGES      := ./protocol/frame ./protocol/batch ./broker/internal/listener/native ./broker/internal/replica/partition ./broker/internal/raft/raftnet ./broker/internal/raft/journal ./broker/internal/replica/fsm ./broker/internal/storage/seglog
PEERS    := $(BIN)/peers
NATS     := github.com/nats-io/nats-server/v2@v2.15.2

.PHONY: scale fleet fleet-mqtt members bench bench-speed bench-producer-performance bench-chart bench-keys bench-overload bench-kafka
.PHONY: bench-transactions bench-peers costs counts floor stages bench-readme peers peer-nats peer-kafka peer-rabbitmq
.PHONY: peer-etcd peer-mosquitto test-peers neighbours neighbours-limited

scale: build ## measure idle cost, restart time and failover pause with 200 partitions on three brokers (SCALE_FLAGS; --topics 200,2000 compares the cost per topic)
	$(BIN)/trunkbench scale $(SCALE_FLAGS)

fleet: build peer-nats ## connect 2000 clients at once and then kill a broker, on Trunkline and on JetStream with TLS (FLEET_FLAGS='--clients N --scenario NAMES')
	$(BIN)/trunkbench fleet --clients 2000 --scenario connect,kill --drivers trunkline,jetstream --out $(OUT) $(FLEET_FLAGS)

FLEET_MQTT = $(BIN)/trunkbench fleet --drivers trunkline,jetstream,mosquitto --deadline 40s --duration 8s --patience 15s

fleet-mqtt: build peer-nats peer-mosquitto ## compare MQTT with NATS and Mosquitto: idle devices, offline sessions, throughput, and a broker's death; ten minutes (FLEET_FLAGS)
	$(FLEET_MQTT) --scenario mqtt-idle --clients 20000 --out $(OUT)/mqtt-idle $(FLEET_FLAGS)
	$(FLEET_MQTT) --scenario mqtt-offline --clients 100000 --processes 2 --at-once 128 --deadline 4m --out $(OUT)/mqtt-offline $(FLEET_FLAGS)
	$(FLEET_MQTT) --scenario mqtt-throughput --clients 1000 --out $(OUT)/mqtt-throughput $(FLEET_FLAGS)
	$(FLEET_MQTT) --scenario mqtt-kill --clients 300 --at-once 16 --duration 15s --out $(OUT)/mqtt-kill $(FLEET_FLAGS)

members: build ## grow, shrink, roll and repair a cluster at half load, and compare the results with their targets; 15 minutes (MEMBERS_FLAGS='--scenario roll')
	$(BIN)/trunkbench members $(MEMBERS_FLAGS)

neighbours: build ## measure a quiet tenant beside each of 16 tenants that misbehave; four minutes (NEIGHBOURS_FLAGS='--neighbour kafka-flood')
	$(BIN)/trunkbench neighbours $(NEIGHBOURS_FLAGS)

neighbours-limited: build ## run those tenants all at once against a broker with 512 MiB and 1024 descriptors; one minute (NEIGHBOURS_FLAGS)
	$(BIN)/trunkbench neighbours --limited $(NEIGHBOURS_FLAGS)

bench: build peer-nats ## compare Trunkline with JetStream, and write a report; six minutes (BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers trunkline,jetstream --workload $(BENCH_SHORT) --rounds 2 --duration 8s --out $(OUT) $(BENCH_FLAGS)

SPEED_WARMUP  := 60s
SPEED_PUBLISH := trunkline,kafka:default
SPEED_CATCHUP := trunkline,kafka:default,kafka:tls,floor
SPEED_SYNC    := trunkline,jetstream:fsync-always,floor
CHART         := docs/speed.svg

bench-speed: build peer-nats peer-kafka ## compare sustained publishing and catch-up reads with Kafka, and single operations with JetStream; 35 minutes (SPEED_WARMUP, BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers $(SPEED_PUBLISH) --workload sustained-256b,sustained-1k --warmup $(SPEED_WARMUP) --duration 6s --out $(OUT)/speed-publish $(BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers $(SPEED_CATCHUP) --workload catchup-1g --out $(OUT)/speed-catchup $(BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers $(SPEED_SYNC) --workload sync-1p,sync-16p,rate-300,kv-put,kv-get,jobs --warmup 2s --duration 3s --out $(OUT)/speed-sync $(BENCH_FLAGS)

bench-producer-performance: build peer-kafka ## run Kafka's ProducerPerformance against the Kafka listener and against Apache Kafka; three minutes
	TRUNKBENCH_PEERS=$(abspath $(PEERS)) TRUNKBENCH_TRUNKLINED=$(abspath $(BIN))/trunklined $(GO) test -count 1 -v -run PerfTestOnBothSystems ./bench/driver/kafka

bench-chart: build ## draw the README's chart from the results of `make bench-speed` (RESULTS, CHART)
	$(BIN)/trunkbench report $(or $(RESULTS),$(foreach part,publish catchup sync,$(OUT)/speed-$(part)/results.json)) --chart $(CHART)

bench-keys: build peer-nats peer-etcd ## compare puts, gets and filtered subscribers with NATS and etcd (BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers trunkline,jetstream,etcd --workload kv-put,kv-get,fanout-keys --duration 5s --out $(OUT) $(BENCH_FLAGS)

bench-overload: build ## offer four priority classes at four times the capacity of each installed system; run `make peers` first (BENCH_FLAGS, OVERLOAD_PEERS)
	TRUNKBENCH_PEERS=$(abspath $(PEERS)) $(BIN)/trunkbench compare --drivers '$(OVERLOAD_PEERS)' --workload overload --out $(OUT) $(BENCH_FLAGS)

bench-kafka: build peer-kafka ## compare the Kafka listener with Apache Kafka, using the same client and settings, and with the native protocol (BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers trunkline:kafka,kafka:tls-flush,trunkline --workload $(BENCH_SHORT),failover --out $(OUT) $(BENCH_FLAGS)

bench-transactions: build peer-kafka ## compare read-process-write transactions with Apache Kafka, using the same client and settings (BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers trunkline:kafka,kafka:tls-flush --workload transactions-1p,transactions-16p --out $(OUT) $(BENCH_FLAGS)

bench-peers: build ## run every workload on every installed system, which takes long; run `make peers` first (BENCH_FLAGS, BENCH_PEERS, BENCH_ALL)
	$(BIN)/trunkbench compare --drivers '$(BENCH_PEERS)' --workload $(BENCH_ALL) --out $(OUT) $(BENCH_FLAGS)

costs: build ## measure the overhead of access control, quotas, the console, tracing, open and scheduled messages, relays and many consumers; 20 minutes (COSTS=name, MAX_ROUNDS)
	BUILT_COMMANDS=$(abspath $(BIN)) $(GO) test -run '^$$' -bench '$(or $(COSTS),.)' -benchtime 1x -timeout 30m ./bench/blackbox

counts: ## print the round trips, fsyncs, wake-ups, Raft steps, system calls and copies of each basic operation, in simulated time
	@COUNT_ALL=1 $(GO) test -tags $(TEST_TAGS) -count 1 -cpu 1 -v -run '^TestOperationCounts$$' ./broker

floor: ## measure the time and memory that 2000 connections cost in quic-go alone
	$(GO) test -run '^$$' -bench Floor -benchtime 1x ./broker/internal/transport

stages: ## measure each stage of the publish path separately; one minute
	$(GO) test -run '^$$' -bench . -benchtime 500ms $(STAGES)

bench-readme: build ## update the figures in docs/benchmarks.md from a results file (RESULTS; default: that of the last `make bench`)
	$(BIN)/trunkbench report $(or $(RESULTS),$(OUT)/results.json) --readme docs/benchmarks.md

peers: peer-nats peer-kafka peer-rabbitmq peer-etcd peer-mosquitto ## install the other systems: NATS from its Go module, Kafka from Maven Central, RabbitMQ from conda-forge or Debian, etcd and Mosquitto from conda-forge

peer-nats:
	@mkdir -p $(PEERS)
	@test -x $(PEERS)/nats-server || GOBIN=$(abspath $(PEERS)) $(GO_INSTALL) $(NATS)

peer-kafka:
	@mkdir -p $(PEERS)
	@test -d $(PEERS)/kafka || mvn -q -f bench/driver/kafka/pom.xml dependency:copy-dependencies -DoutputDirectory=$(abspath $(PEERS))/kafka

peer-rabbitmq:
	@mkdir -p $(PEERS)
	@bench/driver/rabbitmq/install.sh $(abspath $(PEERS))/rabbitmq

peer-etcd:
	@mkdir -p $(PEERS)
	@test -x $(PEERS)/etcd/bin/etcd || { command -v micromamba >/dev/null || { echo 'etcd is not installed, because that needs micromamba'; exit 0; }; \
	micromamba create -y -q -p $(abspath $(PEERS))/etcd --override-channels -c conda-forge etcd || { rm -rf $(PEERS)/etcd; exit 1; }; }

# Without micromamba, a Mosquitto on the PATH is used.
peer-mosquitto:
	@mkdir -p $(PEERS)
	@test -x $(PEERS)/mosquitto/sbin/mosquitto || { command -v micromamba >/dev/null || { command -v mosquitto >/dev/null || echo 'Mosquitto is not installed, because that needs micromamba'; exit 0; }; \
	micromamba create -y -q -p $(abspath $(PEERS))/mosquitto --override-channels -c conda-forge mosquitto=2.0.20 || { rm -rf $(PEERS)/mosquitto; exit 1; }; }

test-peers: ## test the drivers of the other systems against real clusters; run `make peers` first
	TEST_PEERS=1 TRUNKBENCH_PEERS=$(abspath $(PEERS)) $(GO) test -count 1 -timeout 10m ./bench/driver/... ./bench/chaos/peers
