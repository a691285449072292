# This file adds the Kafka listener to compose.yaml, in plain text and without a password:
#
#   docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.kafka.yaml up --wait
#
# Kafka clients of this machine bootstrap from 127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094. Clients in other
# containers bootstrap from b1:19092,b2:19092,b3:19092.
services:
  b1:
    environment:
      TRUNKLINE_KAFKA_LISTEN: 0.0.0.0:9092
      TRUNKLINE_KAFKA_ADVERTISE: 127.0.0.1:9092
      TRUNKLINE_LISTENERS: '[{name: containers, protocol: kafka, listen: ":19092", advertise: b1, plaintext: true}]'
    ports: ["127.0.0.1:9092:9092/tcp"]
  b2:
    environment:
      TRUNKLINE_KAFKA_LISTEN: 0.0.0.0:9092
      TRUNKLINE_KAFKA_ADVERTISE: 127.0.0.1:9093
      TRUNKLINE_LISTENERS: '[{name: containers, protocol: kafka, listen: ":19092", advertise: b2, plaintext: true}]'
    ports: ["127.0.0.1:9093:9092/tcp"]
  b3:
    environment:
      TRUNKLINE_KAFKA_LISTEN: 0.0.0.0:9092
      TRUNKLINE_KAFKA_ADVERTISE: 127.0.0.1:9094
      TRUNKLINE_LISTENERS: '[{name: containers, protocol: kafka, listen: ":19092", advertise: b3, plaintext: true}]'
    ports: ["127.0.0.1:9094:9092/tcp"]
