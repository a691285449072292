"""The test program for kafka-python."""

import threading
from typing import Any

from kafka import KafkaConsumer, KafkaProducer, TopicPartition  # type: ignore[import-untyped]

import program


def produce(bootstrap: str, topic: str, codec: str, records: program.Records) -> None:
    with KafkaProducer(bootstrap_servers=bootstrap, compression_type=None if codec == "none" else codec) as producer:
        futures = [producer.send(topic, key=key, value=value, headers=[("codec", codec.encode())]) for key, value in records]
        for future in futures:
            future.get()


def show(record: Any) -> None:
    (header,) = record.headers
    program.show(record.partition, record.offset, record.timestamp, record.key, record.value, header)


def consume(bootstrap: str, topic: str, group: str, stopped: threading.Event) -> None:
    with KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest") as consumer:
        while not stopped.is_set():
            for records in consumer.poll(timeout_ms=100).values():
                for record in records:
                    show(record)


def seek(bootstrap: str, topic: str, offset: int, time: int) -> None:
    partition = TopicPartition(topic, 0)
    with KafkaConsumer(bootstrap_servers=bootstrap) as consumer:
        consumer.assign([partition])
        consumer.seek(partition, offset)
        show(next(consumer))
        consumer.seek(partition, consumer.offsets_for_times({partition: time})[partition].offset)
        show(next(consumer))


program.run(produce, consume, seek)
