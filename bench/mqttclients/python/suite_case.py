"""Runs one test of paho.mqtt.testing. The arguments are the suite's script, the test's name and the server's port."""

import os
import runpy
import sys
import types
import unittest

script, name, port = sys.argv[1:]

# These tests wait for the first client's SUBACK twice, and then publish before the second client has subscribed.
PUBLISH_BEFORE_SUBACK = ("test_request_response", "test_subscribe_options")


def await_second_suback(main: types.ModuleType, case: unittest.TestCase) -> None:
    subscribe = main.bclient.subscribe

    def subscribe_and_wait(*args: object, **kwargs: object) -> None:
        answered = len(main.callback2.subscribeds)
        subscribe(*args, **kwargs)
        main.Test.waitfor(case, main.callback2.subscribeds, answered + 1, 3)

    main.bclient.subscribe = subscribe_and_wait


def run_one() -> None:
    main = sys.modules["__main__"]
    case = main.Test
    test = getattr(case, name)

    def checked(self: unittest.TestCase) -> None:
        if name in PUBLISH_BEFORE_SUBACK:
            await_second_suback(main, self)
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
