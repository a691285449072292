# Targets for the alert rules. promtool is not a dependency in go.mod, because it brings hundreds of others.
PROMTOOL = $(firstword $(shell command -v promtool) $(BIN)/tools/promtool)

.PHONY: deploy-monitoring

deploy-monitoring: ## check the alert rules, and test which of them fire for each failure (fetches promtool from Debian if it is missing)
	@test -x $(PROMTOOL) || { mkdir -p $(BIN)/tools && cd $(BIN)/tools && $(APT_LOCK) apt-get update -qq && apt-get download -qq prometheus && \
	  dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x --strip-components=3 ./usr/bin/promtool && rm prometheus_*.deb; }
	$(PROMTOOL) check rules deploy/monitoring/alerts.yaml
	$(PROMTOOL) test rules deploy/monitoring/alerts_test.yaml
