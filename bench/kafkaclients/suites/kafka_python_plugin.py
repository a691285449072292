"""Supplies the module test.service, which kafka-python's source distribution lacks. It would control Kafka's processes."""

import sys
from unittest.mock import Mock

sys.modules["test.service"] = Mock(spec=["ExternalService", "SpawnedService"], SpawnedService=None)
