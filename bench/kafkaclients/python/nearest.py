"""Prints the values of partition 0, and regularly the broker that librdkafka fetches them from."""

import json
import sys

from confluent_kafka import Consumer, TopicPartition

bootstrap, topic, rack = sys.argv[1:]


def print_source(statistics: str) -> None:
    for known in json.loads(statistics)["topics"].values():
        print("broker", known["partitions"].get("0", {}).get("broker"), flush=True)


consumer = Consumer({
    "bootstrap.servers": bootstrap, "group.id": topic, "client.rack": rack, "enable.auto.commit": False,
    "statistics.interval.ms": 200, "stats_cb": print_source,
})
consumer.assign([TopicPartition(topic, 0, 0)])
while True:
    message = consumer.poll(0.2)
    if message is not None:
        print((message.value() or b"").decode(), flush=True)
