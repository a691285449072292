# The black-box tests that have targets of their own.

.PHONY: mix fixtures procedures sweep estates keycloak compat examples

# The first test compiles all releases on a new machine, which must not count against the time of the upgrades.
mix: build ## upgrade a cluster from the previous release, roll it back, and open the data of all releases
	$(GO_TEST) -tags mix -count 1 -timeout 15m -v -run TestMixedGolden ./bench/blackbox
	$(GO_TEST) -tags mix -count 1 -timeout 15m -v -run TestMixed -skip TestMixedGolden ./bench/blackbox

fixtures: ## freeze the stored formats of the release in bench/blackbox/PREVIOUS, whose programs are in a directory (PROGRAMS)
	@test -x '$(PROGRAMS)/trunklined' || { echo "Set PROGRAMS to the directory of the release's trunklined and trunkline."; exit 1; }
	$(GO) test -count 1 -run TestRecord ./broker/releases -record $$(cat bench/blackbox/PREVIOUS) -programs '$(abspath $(PROGRAMS))'
	$(GO) test -count 1 -run TestFrozenLog ./broker/internal/replica/fsm ./broker/internal/cluster/meta -update

procedures: build ## run the manual's commands for installation, upgrades, certificates, monitoring, brokers and backup verbatim, under load; five minutes
	$(GO_TEST) -tags mix -count 1 -timeout 12m -v -run TestProcedures ./bench/blackbox

sweep: build ## damage each kind of data file in every way: three brokers must recover, and a single one must serve everything or refuse to start and change nothing (SEED, CASE=indexes or 3-killed/checkpoint)
	SWEEP=all SEED=$(SEED) $(GO_TEST) -count 1 -timeout 3h -parallel 4 -v -run 'TestSweep/$(CASE)' ./bench/blackbox
	SWEEP=all $(GO_TEST) -count 1 -run TestRecoverySurvivesPowerLosses ./broker

estates: build ## load a broker in a control group of 512 MiB with many objects of each kind, and with ten times as many; needs root (CASE=queues-10)
	ESTATES=all $(GO_TEST) -count 1 -timeout 40m -v -run 'TestEstates/$(CASE)' ./bench/blackbox

KEYCLOAK := 26.4.0

keycloak: build ## log in with tokens from a real Keycloak, downloaded from Maven Central; two minutes
	@test -f $(PEERS)/keycloak-quarkus-dist-$(KEYCLOAK).tar.gz || mvn -q dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:$(KEYCLOAK):tar.gz -DoutputDirectory=$(abspath $(PEERS))
	KEYCLOAK=$(abspath $(PEERS))/keycloak-quarkus-dist-$(KEYCLOAK).tar.gz $(GO_TEST) -count 1 -timeout 15m -v -run TestKeycloak ./bench/blackbox

.PHONY: haproxy
haproxy: ## serve Kafka, MQTT and native clients behind a real HAProxy, with the PROXY protocol
	@test -x /usr/sbin/haproxy || $(APT_INSTALL) haproxy
	HAPROXY=/usr/sbin/haproxy $(GO_TEST) -count 1 -v -run TestBehindHAProxy ./broker

compat: build ## check that the previous release's API, flags, configuration keys and metrics still exist
	$(GO_TEST) -tags mix -count 1 -timeout 8m -v -run TestReleased ./bench/blackbox

examples: build ## run the examples of docs/examples.md on three brokers, and kill a leader during each; under a minute (EXAMPLE=chat)
	$(GO_TEST) -count 1 -timeout 8m -v -run 'TestExamples/$(EXAMPLE)' ./bench/blackbox
