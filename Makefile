# Trunkline. `make` alone lists the targets.
GO       ?= go
BIN      := bin
PKGS     := ./...
COMMANDS := trunklined trunkline trunkbench
GOLANGCI := github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.15.0
TIME     ?=
SEED     ?= 1
ROW      ?= sigkill
CHAOS_SMOKE := leader,sigkill-rush,sigkill-all,powercut-all,partkill,stop-leader,stop-short,partition-leader,raft-delay,client-loss-5,clients-cut,nat-port,udp-blocked,udp-blocked-leader,diskfull-leader,failed-fsync,diskfreeze,segmentflip-leader,journalflip,checkpointflip,bulkflip,restore-one,restore-two,lag,panic-leader,oom,group-storm,work-storm,work-partitions,work-seek,work-throttle,work-resend,named-producer,churn,clock-retention,decommission-kill,sole-voter-kill,drain,keys-partition-leader,keys-indexflip,transactions-coordinator
CHAOS_KAFKA := kafka-leader,kafka-coordinator,kafka-partition-leader,kafka-stop-leader,kafka-powercut-all,kafka-roll,kafka-grow-shrink-kill
BENCH_SHORT := publish-256b-4p,publish-1k-4p,sync-1p,rate-300
BENCH_ALL   := publish-256b-1p,publish-256b-4p,publish-1k-1p,publish-1k-4p,sync-1p,sync-16p,e2e-half,e2e-half-1k,rate-300,rate-1k,rate-10k,fanout-1,fanout-2,fanout-4,catchup-1g,partitions-1,partitions-8,partitions-64,partitions-256,jobs,jobs-spread,jobs-300,kv-put,kv-get,fanout-keys,overload,failover
CHAOS_PEERS := trunkline,jetstream:default,rabbitmq
BENCH_PEERS := trunkline,jetstream:*,kafka:*,rabbitmq:*,etcd
OVERLOAD_PEERS := trunkline,jetstream,rabbitmq,kafka:tls-flush
OUT         := trunkbench-out
STAGES      := ./protocol/frame ./protocol/batch ./broker/internal/listener/native ./broker/internal/replica/partition ./broker/internal/raft/raftnet ./broker/internal/raft/journal ./broker/internal/replica/fsm ./broker/internal/storage/seglog
VERSION  := $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
PEERS    := $(BIN)/peers
NATS     := github.com/nats-io/nats-server/v2@v2.15.2
LDFLAGS  := -X github.com/trunkline/trunkline/broker.Version=$(VERSION) -X main.release=$(VERSION)

# Property tests draw the same cases in every run. SEED=0 makes them draw new ones.
export RAPID_SEED ?= $(SEED)

.DEFAULT_GOAL := help
.PHONY: help build tool-everywhere faults planted mix procedures sweep keycloak compat conformance steps demo examples hostile scale fleet fleet-mqtt members chaos chaos-smoke chaos-matrix chaos-power chaos-kafka chaos-transactions chaos-mqtt chaos-peers bench bench-speed bench-chart bench-keys bench-overload bench-kafka bench-transactions bench-peers costs floor stages bench-readme peers peer-nats peer-kafka peer-rabbitmq peer-etcd peer-mosquitto test test-all test-long test-peers race race-build lint fuzz ci ci-static ci-tests clean

help: ## list these targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build trunklined, trunkline and trunkbench into bin/
	@mkdir -p $(BIN)
	$(GO) build -ldflags '$(LDFLAGS)' -o $(BIN)/ $(addprefix ./cmd/,$(COMMANDS))

tool-everywhere: ## check that the CLI, the client library and its test kit compile for macOS and Windows
	GOOS=darwin CGO_ENABLED=0 $(GO) build ./client/examples/hello ./client/clienttest ./client/conformance ./cmd/trunkline
	GOOS=windows CGO_ENABLED=0 $(GO) build ./client/examples/hello ./client/clienttest ./client/conformance ./cmd/trunkline

faults: ## build bin/faults/trunklined, with failpoints that tests can set (build tag faults)
	@mkdir -p $(BIN)/faults
	$(GO) build -tags faults -ldflags '$(LDFLAGS)' -o $(BIN)/faults/ ./cmd/trunklined

planted: faults ## check that the chaos run finds each injected bug within two minutes; needs root, loop devices and nft (SEED)
	SEED=$(SEED) $(GO) test -tags faults -count 1 -timeout 25m -v -run TestPlanted ./bench/chaos

mix: ## upgrade a cluster from bench/blackbox/PREVIOUS, roll back, upgrade again and finalise; also open the data of that release and of those in bench/blackbox/EARLIER; three minutes
	$(GO) test -tags mix -count 1 -timeout 15m -v -run TestMixed ./bench/blackbox

procedures: ## run the manual's commands for installation, upgrades, certificates, monitoring, brokers and backup verbatim, under load; five minutes
	$(GO) test -tags mix -count 1 -timeout 12m -v -run TestProcedures ./bench/blackbox

sweep: ## damage each kind of data file in every way: three brokers must recover, and a single one must serve everything or refuse to start and change nothing (SEED, CASE=indexes or 3-killed/checkpoint)
	SWEEP=all SEED=$(SEED) $(GO) test -count 1 -timeout 3h -parallel 4 -v -run 'TestSweep/$(CASE)' ./bench/blackbox

KEYCLOAK := 26.4.0

keycloak: ## log in with tokens from a real Keycloak, downloaded from Maven Central; two minutes
	@command -v java >/dev/null && command -v mvn >/dev/null || { apt-get update && apt-get install -y --no-install-recommends openjdk-17-jre-headless maven; }
	@test -f $(PEERS)/keycloak-quarkus-dist-$(KEYCLOAK).tar.gz || mvn -q dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:$(KEYCLOAK):tar.gz -DoutputDirectory=$(abspath $(PEERS))
	KEYCLOAK=$(abspath $(PEERS))/keycloak-quarkus-dist-$(KEYCLOAK).tar.gz $(GO) test -count 1 -timeout 15m -v -run TestKeycloak ./bench/blackbox

compat: ## check that the previous release's exported API, commands, flags, configuration keys, environment variables and metrics still exist
	$(GO) test -tags mix -count 1 -timeout 8m -v -run TestReleased ./bench/blackbox

PYTHON        := $(BIN)/python
PYTHON_CLIENT := client/conformance/python

conformance: build $(PYTHON)/installed ## test a small Python client, written only from protocol/SPEC.md, against the types, the vectors, the conformance kit and a cluster whose leader is killed; one minute
	$(PYTHON)/bin/python -m mypy --strict --cache-dir $(PYTHON)/mypy $(PYTHON_CLIENT)
	$(GO) build -o $(BIN)/conformance ./client/conformance
	PYTHONDONTWRITEBYTECODE=1 $(PYTHON)/bin/python -m unittest discover -s $(PYTHON_CLIENT)
	PYTHONDONTWRITEBYTECODE=1 $(BIN)/conformance $(PYTHON)/bin/python $(PYTHON_CLIENT)/client.py

$(PYTHON)/installed: $(PYTHON_CLIENT)/requirements.txt
	@python3 -m pip --version >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends python3-pip python3-venv; }
	python3 -m venv --clear --without-pip $(PYTHON)
	python3 -m pip --python $(PYTHON)/bin/python install -q -r $<
	@touch $@

steps: ## stop the leader at every step of a replica move and of a decommission, with real Raft; two minutes
	$(GO) test -tags faults -count 1 -timeout 10m -v -run TestLeadersEnd ./broker

demo: build ## stream a file through three brokers while leaders are killed, and check that nothing is lost, repeated or reordered (INPUT=file)
	$(BIN)/trunkbench demo $(if $(INPUT),--input '$(INPUT)') $(DEMO_FLAGS)

examples: build ## run the examples of docs/examples.md on three brokers, and kill a leader during each; under a minute (EXAMPLE=chat)
	BUILT_COMMANDS=$(abspath $(BIN)) $(GO) test -count 1 -timeout 8m -v -run 'TestExamples/$(EXAMPLE)' ./bench/blackbox

hostile: build ## send ten million random and mutated frames to three brokers, which must keep serving (HOSTILE_FLAGS='--frames N --seed S')
	$(BIN)/trunkbench hostile $(HOSTILE_FLAGS)

chaos: build faults ## inject faults into real brokers under full load, and check every message (ROW, SEED, TIME, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --row '$(ROW)' --seed $(SEED) $(if $(TIME),--count 10000 --time $(TIME),--count 50) $(CHAOS_FLAGS)

chaos-smoke: build faults ## run each kind of fault briefly, one at a time, and write a report to chaos-out/ (SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --each --row $(CHAOS_SMOKE) --count 2 --seed $(SEED) --slack 2 --html chaos-out $(CHAOS_FLAGS)

chaos-matrix: build faults ## inject every fault once with the default transport and once over TCP; needs root, loop devices and nft (SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --matrix --row all --count 1 --seed $(SEED) --slack 2 $(CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --matrix --row all --count 1 --seed $(SEED) --slack 2 --transport tcp $(CHAOS_FLAGS)

chaos-power: build ## cut the power 50 times, to one broker or to all; needs root and loop devices (SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --row powercut,powercut-all --count 50 --seed $(SEED) $(CHAOS_FLAGS)

chaos-kafka: build ## run Kafka producers and a consumer group under each kind of fault; needs root, loop devices and nft (SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --each --row $(CHAOS_KAFKA) --count 5 --seed $(SEED) $(CHAOS_FLAGS)

chaos-transactions: build ## run transactions of both protocols while coordinators, leaders and clients fail (TIME, SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --row transactions --seed $(SEED) $(if $(TIME),--count 10000 --time $(TIME),--count 30) $(CHAOS_FLAGS)

chaos-mqtt: build ## run 1000 MQTT devices with persistent sessions while brokers fail, restart, join and leave (TIME, SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --row mqtt --seed $(SEED) $(if $(TIME),--count 10000 --time $(TIME),--count 30) $(CHAOS_FLAGS)

chaos-peers: build ## kill leaders and cut all power, on Trunkline and the other systems; 45 minutes; run `make peers` first (SEED, CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --system $(CHAOS_PEERS) --row leader --count 5 --rounds 4 --rate 300 --partitions 3 --seed $(SEED) $(CHAOS_FLAGS)
	$(BIN)/trunkbench chaos --system $(CHAOS_PEERS) --row powercut-all --count 1 --warm-up 125s --rounds 5 --rate 300 --partitions 3 --seed $(SEED) $(CHAOS_FLAGS)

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

bench: build peer-nats ## compare Trunkline with JetStream, print a table, and write results.json and report.html; at most 6 minutes (BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers trunkline,jetstream --workload $(BENCH_SHORT) --rounds 2 --duration 8s --out $(OUT) $(BENCH_FLAGS)

SPEED_WARMUP  := 60s
SPEED_PUBLISH := trunkline,trunkline:tcp,kafka:default
SPEED_CATCHUP := trunkline,kafka:tls,kafka:default
SPEED_SYNC    := trunkline,jetstream:fsync-always
CHART         := docs/speed.svg

bench-speed: build peer-nats peer-kafka ## compare sustained publishing and catch-up reads with Kafka, and synchronous publishing with JetStream; about an hour (SPEED_WARMUP, BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers $(SPEED_PUBLISH) --workload sustained-256b,sustained-1k --warmup $(SPEED_WARMUP) --out $(OUT)/speed-publish $(BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers $(SPEED_CATCHUP) --workload catchup-1g --out $(OUT)/speed-catchup $(BENCH_FLAGS)
	$(BIN)/trunkbench compare --drivers $(SPEED_SYNC) --workload sync-1p,sync-16p --warmup 10s --out $(OUT)/speed-sync $(BENCH_FLAGS)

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

floor: ## measure the time and memory that 2000 connections cost in quic-go alone
	$(GO) test -run '^$$' -bench Floor -benchtime 1x ./broker/internal/transport

stages: ## measure each stage of the publish path separately; one minute
	$(GO) test -run '^$$' -bench . -benchtime 500ms $(STAGES)

bench-readme: build ## update the figures in docs/benchmarks.md from a results file (RESULTS; default: that of the last `make bench`)
	$(BIN)/trunkbench report $(or $(RESULTS),$(OUT)/results.json) --readme docs/benchmarks.md

peers: peer-nats peer-kafka peer-rabbitmq peer-etcd peer-mosquitto ## install the other systems: NATS from its Go module, Kafka from Maven Central, RabbitMQ from conda-forge or Debian, etcd and Mosquitto from conda-forge

peer-nats:
	@mkdir -p $(PEERS)
	@test -x $(PEERS)/nats-server || GOBIN=$(abspath $(PEERS)) $(GO) install $(NATS)

peer-kafka:
	@mkdir -p $(PEERS)
	@command -v java >/dev/null && command -v mvn >/dev/null || { apt-get update && apt-get install -y --no-install-recommends openjdk-17-jre-headless maven; }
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
	micromamba create -y -q -p $(abspath $(PEERS))/mosquitto --override-channels -c conda-forge mosquitto || { rm -rf $(PEERS)/mosquitto; exit 1; }; }

test: build ## every package, and three real brokers whose leader is killed; three minutes
	BUILT_COMMANDS=$(abspath $(BIN)) $(GO) test -short -p 3 -timeout 6m $(TEST_FLAGS) $(PKGS)

# The packages that skip tests under -short.
LONG = $(sort $(dir $(shell grep -rl --include='*_test.go' --exclude-dir=$(BIN) --exclude-dir=node_modules 'testing\.Short()' .)))

test-all: test test-long ## make test, and then the long tests; twelve minutes

test-long: build faults
	BUILT_COMMANDS=$(abspath $(BIN)) $(GO) test -timeout 15m $(TEST_FLAGS) $(LONG)
	$(GO) test -tags faults -timeout 2m ./internal/failpoint

test-peers: ## test the drivers of the other systems against real clusters; run `make peers` first
	TEST_PEERS=1 $(GO) test -count 1 -timeout 10m ./bench/driver/...

RACE       := ./broker/... ./client/... ./internal/...
RACE_FLAGS := -short

race: build ## the short tests of broker and SDK with the race detector (RACE=./... RACE_FLAGS= for all tests)
	GORACE=atexit_sleep_ms=0 BUILT_COMMANDS=$(abspath $(BIN)) $(GO) test -race -timeout 30m $(RACE_FLAGS) $(RACE)

lint: ## run go vet, the format check and golangci-lint
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo 'run gofmt -w on these'; exit 1; }
	$(GO) vet $(PKGS)
	@tool=$$(command -v golangci-lint || echo "$$($(GO) env GOPATH)/bin/golangci-lint"); \
	if ! "$$tool" version 2>/dev/null | grep -q 'version 2.15.0'; then $(GO) install $(GOLANGCI) && tool="$$($(GO) env GOPATH)/bin/golangci-lint"; fi; \
	"$$tool" run --timeout 10m

fuzz: ## run every fuzz test for TIME (default 10s)
	@for pkg in $$($(GO) list $(PKGS)); do \
	  for f in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz'); do \
	    echo "$$pkg $$f"; $(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime $(or $(TIME),10s) $$pkg || exit 1; \
	  done; \
	done

# The checks that only compile run beside the tests at the lowest priority, in the time that the tests spend waiting.
ci: ## what CI runs
	@mkdir -p $(BIN)
	nice -n 19 $(MAKE) ci-static >$(BIN)/static.log 2>&1 & \
	$(MAKE) ci-tests; tests=$$?; wait $$!; static=$$?; cat $(BIN)/static.log; exit $$((tests | static))

ci-static: race-build lint tool-everywhere dist-build

race-build:
	$(GO) list -race -test -export $(RACE) >/dev/null

ci-tests: test-all compat mix conformance kafka-clients-short console-check console-test chat-check deploy-monitoring deploy-terraform deploy-packages race

clean: ## remove bin/
	rm -rf $(BIN)

include bench/kafkaclients/kafkaclients.mk
include bench/mqttclients/mqttclients.mk
include internal/ops/console/console.mk
include client/examples/chat/chat.mk
include deploy/monitoring/monitoring.mk
include deploy/packages/packages.mk
include deploy/docker/docker.mk
include deploy/terraform/terraform.mk
