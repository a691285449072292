"""The test program for paho-mqtt. doc.go describes its commands."""

import json
import signal
import sys
import threading
from typing import Any

from paho.mqtt.client import Client, ConnectFlags, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode

command, options = sys.argv[1], json.loads(sys.argv[2])
version5 = options["version"] == 5
clean = not options["persistent"]
client = Client(
    CallbackAPIVersion.VERSION2,
    options["id"],
    clean_session=None if version5 else clean,
    protocol=MQTTProtocolVersion(options["version"]),
    transport="websockets" if options["webSocket"] else "tcp",
)


def properties(packet: int, **values: object) -> Properties:
    result = Properties(packet)  # type: ignore[no-untyped-call]
    for name, value in values.items():
        setattr(result, name, value)
    return result


def connect() -> None:
    """Connects, and exits if the server refuses that."""
    if options["ca"]:
        client.tls_set(options["ca"], options["cert"] or None, options["key"] or None)
    if options["token"]:
        client.username_pw_set("ignored", options["token"])
    if options["will"]:
        client.will_set(options["will"], options["id"], options["qos"])
    answered = threading.Event()
    reasons: list[ReasonCode] = []

    def on_connect(_client: Client, _data: Any, _flags: ConnectFlags, reason: ReasonCode, _properties: Properties | None) -> None:
        reasons.append(reason)
        answered.set()

    client.on_connect = on_connect
    if version5:
        expiry = properties(PacketTypes.CONNECT, SessionExpiryInterval=0 if clean else 3600)
        client.connect(options["host"], options["port"], clean_start=clean, properties=expiry)
    else:
        client.connect(options["host"], options["port"])
    client.loop_start()
    answered.wait()
    if reasons[0].is_failure:
        sys.exit(f"refused: {reasons[0]}")


def publish() -> None:
    sent = None
    if given := options["properties"]:
        sent = properties(
            PacketTypes.PUBLISH,
            UserProperty=[tuple(pair) for pair in given["user"]],
            ContentType=given["contentType"],
            ResponseTopic=given["responseTopic"],
            CorrelationData=given["correlationData"].encode(),
            PayloadFormatIndicator=1,
            MessageExpiryInterval=given["expiry"],
        )
    published = threading.Semaphore(0)
    client.on_publish = lambda *_: published.release()
    connect()
    for _ in [client.publish(options["topic"], line.rstrip("\n"), options["qos"], options["retain"], sent) for line in sys.stdin]:
        published.acquire()


def show(_client: Client, _data: Any, message: MQTTMessage) -> None:
    def get(name: str, default: object = "") -> Any:
        return getattr(message.properties, name, default)

    user = " ".join(f"{name}:{value}" for name, value in get("UserProperty"))
    print("message", message.topic, message.qos, int(message.retain), user, get("ContentType"), get("ResponseTopic"),
          get("CorrelationData", b"").decode(), get("PayloadFormatIndicator"), get("MessageExpiryInterval"),
          message.payload.decode(), sep="|", flush=True)


def subscribe() -> None:
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())

    def on_subscribe(_client: Client, _data: Any, _id: int, reasons: list[ReasonCode], _properties: Properties | None) -> None:
        if reasons[0].is_failure:
            stopped.set()
        else:
            print("subscribed", flush=True)

    client.on_message, client.on_subscribe = show, on_subscribe
    connect()
    client.subscribe(options["topic"], options["qos"])
    stopped.wait()


{"publish": publish, "subscribe": subscribe}[command]()
client.disconnect()
client.loop_stop()
