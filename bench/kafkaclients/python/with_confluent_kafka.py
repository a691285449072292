"""The test program for confluent-kafka, which wraps librdkafka."""

import itertools
import os
import sys
import threading
from time import sleep
from typing import cast

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

import program


def produce(bootstrap: str, topic: str, codec: str, records: program.Records) -> None:
    def delivered(error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise KafkaException(error)

    producer = Producer({"bootstrap.servers": bootstrap, "compression.type": codec})
    for key, value in records:
        producer.produce(topic, key=key, value=value, headers=[("codec", codec.encode())], on_delivery=delivered)
    producer.flush()


def show(message: Message) -> None:
    if message.error() is not None:
        raise KafkaException(message.error())
    (header,) = cast(list[tuple[str, bytes]], message.headers())
    program.show(message.partition(), message.offset(), message.timestamp()[1], message.key(), message.value(), header)


def consume(bootstrap: str, topic: str, group: str, stopped: threading.Event) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest",
                         "group.protocol": os.environ.get("GROUP_PROTOCOL", "classic")})
    consumer.subscribe([topic])
    while not stopped.is_set():
        for message in consumer.consume(timeout=0.1):
            show(message)
    consumer.close()


def seek(bootstrap: str, topic: str, offset: int, time: int) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic})  # The library insists on a group.
    consumer.assign([TopicPartition(topic, 0, offset)])
    show(consumer.consume()[0])
    consumer.seek(consumer.offsets_for_times([TopicPartition(topic, 0, time)])[0])
    show(consumer.consume()[0])
    consumer.close()


def read(consumer: Consumer) -> list[Message]:
    """Waits for records. The library recovers by itself from the errors that it reports on the way."""
    while True:
        messages = consumer.consume(500, timeout=0.1)
        for error in filter(None, map(Message.error, messages)):
            print(error, file=sys.stderr)
        if records := [message for message in messages if message.error() is None]:
            return records


def copy(bootstrap: str, topic: str, output: str, name: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name})
    producer.init_transactions()
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": name, "auto.offset.reset": "earliest",
                         "enable.auto.commit": False, "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000})
    consumer.subscribe([topic])
    for transactions in itertools.count(1):
        records = read(consumer)
        places = [(cast(int, record.partition()), cast(int, record.offset())) for record in records]
        producer.begin_transaction()
        try:
            for record in records:
                producer.produce(output, key=record.key(), value=record.value())
            producer.flush()
            following = [TopicPartition(topic, partition, last + 1) for partition, last in dict(places).items()]
            producer.send_offsets_to_transaction(following, consumer.consumer_group_metadata())
            sleep(0.1)
            if transactions % 5 != 0:
                producer.commit_transaction()
                continue
        except KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
            print(failure, file=sys.stderr)
        producer.abort_transaction()
        for partition, first in dict(reversed(places)).items():
            consumer.seek(TopicPartition(topic, partition, first))


def count(bootstrap: str, topic: str) -> None:
    def delivered(error: KafkaError | None, message: Message) -> None:
        if error is None:
            print(cast(bytes, message.value()).decode(), flush=True)
        else:
            print(error, file=sys.stderr)

    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for n in itertools.count():
        try:
            producer.produce(topic, value=str(n).encode(), on_delivery=delivered)
        except KafkaException as failure:
            if failure.args[0].code() == KafkaError._FATAL:
                raise
            print(failure, file=sys.stderr)
        producer.poll(0)
        sleep(0.002)


program.run(produce, consume, seek, copy, count)
