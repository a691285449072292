"""Replaces the conftest.py of aiokafka's tests, which starts Kafka in Docker."""

import asyncio
import os
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="class")
def setup_test_class_serverless(request: pytest.FixtureRequest) -> Iterator[None]:
    with asyncio.Runner() as runner:
        request.cls.loop = runner.get_loop()
        yield


@pytest.fixture(scope="class")
def setup_test_class(request: pytest.FixtureRequest, setup_test_class_serverless: None) -> None:
    request.cls.kafka_host, request.cls.kafka_port = "localhost", 9092
    request.cls.hosts = ["localhost:9092"]
    request.cls.kafka_version = os.environ["KAFKA_VERSION"]
