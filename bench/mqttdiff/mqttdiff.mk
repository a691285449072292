# The differential test against Mosquitto. `go doc ./bench/mqttdiff` describes it.
MQTT_DIFF = TRUNKBENCH_PEERS=$(abspath $(PEERS)) $(GO_TEST) -tags $(TEST_TAGS) -count 1 -v -timeout 0 -run TestDifferential ./bench/mqttdiff

.PHONY: mqtt-diff mqtt-diff-short

mqtt-diff: build peer-mosquitto ## compare what random MQTT clients receive with Mosquitto, from SEED on for TIME (default 10m), or replay the file CASE (DIFF_FLAGS)
	$(MQTT_DIFF) $(if $(CASE),-cases '$(abspath $(CASE))',-seed $(SEED) -time $(or $(TIME),10m) -interval 3s) $(DIFF_FLAGS)

mqtt-diff-short: build peer-mosquitto ## compare the saved MQTT sequences and a few fixed seeds with Mosquitto; 20 seconds
	$(MQTT_DIFF) -cases 'testdata/*.steps' -seeds 20 -workers 16 -shrink 30s
