"""The command line that both Python programs share. doc.go describes the commands."""

import signal
import sys
import threading
from collections.abc import Callable

Records = list[tuple[bytes, bytes]]


def show(partition: int | None, offset: int | None, time: int, key: bytes | None, value: bytes | None,
         header: tuple[str, bytes]) -> None:
    texts = ["NULL" if field is None else field.decode() for field in (key, value)]
    print(partition, offset, time, *texts, f"{header[0]}={header[1].decode()}", flush=True)


def run(
    produce: Callable[[str, str, str, Records], None],
    consume: Callable[[str, str, str, threading.Event], None],
    seek: Callable[[str, str, int, int], None],
    copy: Callable[[str, str, str, str], None] | None = None,
    count: Callable[[str, str], None] | None = None,
) -> None:
    command, bootstrap, topic, *args = sys.argv[1:]
    if command == "produce":
        records = [(key, value) for key, value in map(bytes.split, sys.stdin.buffer)]
        for codec in args:
            produce(bootstrap, topic, codec, records)
    elif command == "consume":
        stopped = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stopped.set())
        consume(bootstrap, topic, args[0], stopped)
    elif command == "seek":
        seek(bootstrap, topic, int(args[0]), int(args[1]))
    elif command == "copy" and copy is not None:
        copy(bootstrap, topic, args[0], args[1])
    elif command == "count" and count is not None:
        count(bootstrap, topic)
    else:
        sys.exit(f"unknown command {command}")
