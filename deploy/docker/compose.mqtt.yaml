# This file adds the MQTT listener to compose.yaml, in plain text and without a password:
#
#   docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.mqtt.yaml up --wait
#
# Clients of this machine connect to 127.0.0.1:1883, 1884 or 1885, and browsers to ws://127.0.0.1:8083/mqtt, 8084 or 8085.
# Clients in other containers use b1, b2 or b3 with the ports 1883 and 8083.
x-mqtt: &mqtt
  environment: {TRUNKLINE_MQTT_LISTEN: "0.0.0.0:1883", TRUNKLINE_MQTT_WEBSOCKET_LISTEN: "0.0.0.0:8083"}
  ulimits: {nofile: 262144} # each of up to 100000 clients needs a descriptor

services:
  b1:
    <<: *mqtt
    ports: ["127.0.0.1:1883:1883/tcp", "127.0.0.1:8083:8083/tcp"]
  b2:
    <<: *mqtt
    ports: ["127.0.0.1:1884:1883/tcp", "127.0.0.1:8084:8083/tcp"]
  b3:
    <<: *mqtt
    ports: ["127.0.0.1:1885:1883/tcp", "127.0.0.1:8085:8083/tcp"]
