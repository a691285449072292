# Fault injection into real brokers. `trunkbench chaos --help` describes the scenarios.
ROW         ?= sigkill
CHAOS_SMOKE := leader,sigkill-rush,sigkill-all,powercut-all,partkill,stop-leader,stop-short,partition-leader,raft-delay,client-loss-5,clients-cut,nat-port,udp-blocked,udp-blocked-leader,diskfull-leader,failed-fsync,diskfreeze,segmentflip-leader,journalflip,checkpointflip,bulkflip,restore-one,restore-two,lag,panic-leader,oom,group-storm,work-storm,work-throttle,work-resend,named-producer,churn,clock-retention,decommission-kill,sole-voter-kill,drain,keys-partition-leader,keys-indexflip,transactions-coordinator
CHAOS_KAFKA := kafka-leader,kafka-coordinator,kafka-partition-leader,kafka-stop-leader,kafka-powercut-all,kafka-roll,kafka-grow-shrink-kill
CHAOS_PEERS := trunkline,jetstream:default,rabbitmq

.PHONY: planted hostile chaos chaos-smoke chaos-matrix chaos-power chaos-kafka chaos-transactions chaos-mqtt
.PHONY: chaos-peers

planted: faults ## check that the chaos run finds each injected bug within two minutes; needs root, loop devices and nft (SEED)
	SEED=$(SEED) $(GO) test -tags faults -count 1 -timeout 25m -v -run TestPlanted ./bench/chaos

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
