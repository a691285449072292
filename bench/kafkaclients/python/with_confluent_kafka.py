"""The test program for confluent-kafka, which wraps librdkafka."""

import threading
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
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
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


program.run(produce, consume, seek)
