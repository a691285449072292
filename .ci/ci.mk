# The steps of CI, and the checks that a release needs beyond them.

# Each step of CI_ALONE fills the machine. The others often wait, so CI_JOBS of them run at a time, the longest first.
CI_JOBS   ?= 2
CI_STATIC := lint tool-everywhere console-check chat-check helm-check
CI_ALONE  := test-all sim-test race
CI_TESTS  := deploy-if-changed kafka-diff-short mix console-test compat conformance mqtt-diff-short mqtt-clients-short kafka-clients-short

# These run one at a time, because many of them judge how long a recovery takes.
RELEASE_CHECKS := deploy-test sim sim-bugs sim-sites planted chaos-smoke procedures production steps sweep estates hostile fuzz demo kafka-clients kafka-exactly-once kafka-import \
	kafka-suites kafka-diff mqtt-diff mqtt-clients mqtt-conformance haproxy keycloak console-incidents chat-test chaos-matrix chaos-power chaos-kafka \
	chaos-transactions chaos-mqtt members sites neighbours neighbours-limited peers test-peers test race-all dist-verify image-rootfs helm-test

# The deployment tests depend on these files, and on the behaviour of brokers, which the other tests cover.
DEPLOY_INPUTS := deploy Makefile go.mod go.work bench/go.mod docs/security.md 'broker/config*' cmd/trunklined 'cmd/trunkline/broker*' \
	'cmd/trunkline/cluster*' internal/program internal/version

STEPS = MAKE='$(MAKE_COMMAND)' .ci/steps $(BIN)/steps

.PHONY: ci-prepare ci-static ci-tests race-build deploy-test deploy-if-changed

ci: ## run what CI runs, and print the time of each step
	@$(STEPS) $(CI_JOBS) $(CI_ALONE) '$(CI_TESTS) $(CI_STATIC)'

check-release: ## run every check that CI leaves out; needs root, and takes several hours
	@$(STEPS) 1 $(RELEASE_CHECKS)

# This makes what several steps need, so that they do not write the same files at the same time.
ci-prepare: build faults $(CONSOLE_KIT)

ci-static: $(CI_STATIC)
ci-tests: $(CI_ALONE) $(CI_TESTS)

race-build:
	CGO_ENABLED=1 $(GO) list -tags $(TEST_TAGS) -race -test -export $(RACE) >/dev/null

deploy-test: deploy-monitoring deploy-terraform deploy-packages ## test the alert rules, Terraform and the packages

# A machine that has no record of these inputs runs the tests, and so does a tree without git.
deploy-if-changed:
	@inputs=$$(git ls-files -z -c -o --exclude-standard $(DEPLOY_INPUTS) | xargs -0 -r sha256sum); \
	passed='$(CACHE)'/deploy-passed/$$(echo "$$inputs" | sha256sum | cut -c 1-32); \
	if [ -n "$$inputs" ] && [ -e "$$passed" ]; then echo 'The deployment tests have already passed with these inputs.'; \
	else $(MAKE_COMMAND) -o build deploy-test && install -D -m 644 /dev/null "$$passed"; fi
