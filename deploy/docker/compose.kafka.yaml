# Adds the Kafka listener to compose.yaml, in plain text and without a password:
#
#   docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.kafka.yaml up --wait
#
# Kafka clients of this machine bootstrap from 127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094. For clients in other
# containers, advertise b1:9092, b2:9092 and b3:9092 instead.
services:
  b1:
    environment: {TRUNKLINE_KAFKA_LISTEN: "0.0.0.0:9092", TRUNKLINE_KAFKA_ADVERTISE: "127.0.0.1:9092"}
    ports: ["127.0.0.1:9092:9092/tcp"]
  b2:
    environment: {TRUNKLINE_KAFKA_LISTEN: "0.0.0.0:9092", TRUNKLINE_KAFKA_ADVERTISE: "127.0.0.1:9093"}
    ports: ["127.0.0.1:9093:9092/tcp"]
  b3:
    environment: {TRUNKLINE_KAFKA_LISTEN: "0.0.0.0:9092", TRUNKLINE_KAFKA_ADVERTISE: "127.0.0.1:9094"}
    ports: ["127.0.0.1:9094:9092/tcp"]
