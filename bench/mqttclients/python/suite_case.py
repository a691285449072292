"""Runs one test of paho.mqtt.testing. The arguments are the suite's script, the test's name and the server's port."""

import os
import runpy
import sys
import types
import unittest

script, name, port = sys.argv[1:]


def run_one() -> None:
    case = sys.modules["__main__"].Test
    test = getattr(case, name)

    def checked(self: unittest.TestCase) -> None:
        # One test reports its failure only through its result, which unittest ignores.
        self.assertIsNot(test(self), False)

    setattr(case, name, checked)
    result = unittest.TextTestRunner().run(unittest.TestSuite([case(name)]))
    sys.exit(not result.wasSuccessful())


# The scripts set their variables only as main programs, and the one for 3.1.1 cannot be given both a port and a test.
setattr(unittest, "main", run_one)
# The suite's own server is not used, and importing it takes a second.
sys.modules["mqtt.brokers"] = types.ModuleType("mqtt.brokers")
sys.argv = [script, "-p", port]
sys.path.insert(0, os.path.dirname(script))
runpy.run_path(script, run_name="__main__")
