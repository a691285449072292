"""Clients that fall into one trap each, and the kit, which must find out all of them.

test_traps.py TRAP publish|consume ...    is such a client
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from aioquic.quic import events

import client
import wire

KIT = str(Path(__file__).parents[3] / "bin" / "conformance")


class StopsAtStopSending(client.Connection):
    """Takes STOP_SENDING for the end of the stream, and misses the answer."""

    def quic_event_received(self, event: events.QuicEvent) -> None:
        """Ends the stream."""
        if isinstance(event, events.StopSendingReceived) and (reader := self.streams.pop(event.stream_id, None)):
            reader.set_exception(client.Lost("STOP_SENDING"))
        super().quic_event_received(event)


class PausesAtGoAway(client.Cluster):
    """Opens nothing on a broker that will leave, and has no other."""

    async def listen(self, control: client.Stream) -> None:
        """Ends the connection at GoAway, and takes up another when the broker is gone."""
        while got := await control.read():
            self.heard += 1
            if got[0] == wire.GO_AWAY:
                control.connection.lose("GoAway")
                await self.lock.acquire()
                await asyncio.sleep(wire.fields(got[1], ("", 0))[1] / 1000)
                self.lock.release()


class NeverPings(client.Cluster):
    """Sends no heartbeat."""

    async def ping(self, connection: client.Connection, control: client.Stream, every: float) -> None:
        """Only reads."""
        await self.listen(control)


class TrustsSequences(client.Publisher):
    """Goes on with its sequence whatever the partition knows, and tries again for ever."""

    async def open(self) -> client.Stream:
        """Does not look at NextSequence."""
        if self.stream is None:
            self.stream = await self.cluster.stream()
            self.stream.write(wire.message(wire.PRODUCE_OPEN, self.topic, self.partition, self.producer, 0))
            await self.stream.expect(wire.PRODUCE_OPEN_OK, client.OPEN_TIMEOUT)
        return self.stream


class AcknowledgesEarly(client.Consumer):
    """Acknowledges what an earlier activation delivered."""

    def take(self, stream: client.Stream, kind: int, body: bytes) -> None:
        """Sends the Ack with the activation."""
        super().take(stream, kind, body)
        if kind == wire.ACTIVATE and self.position:
            stream.write(wire.message(wire.ACK, self.activation, self.position, True))


# For each trap: what it takes the place of, the scenario that finds it out, and what that says.
TRAPS: dict[str, tuple[type, str, str, str]] = {
    "stop-sending": (StopsAtStopSending, "Connection", "refused", "40 of 80 results"),
    "go-away": (PausesAtGoAway, "Cluster", "go-away", "after GoAway"),
    "silent": (NeverPings, "Cluster", "silence", "heartbeat_lost"),
    "sequences": (TrustsSequences, "Publisher", "forgotten", "40 of 80 results"),
    "early": (AcknowledgesEarly, "Consumer", "redelivered", "acknowledged up to offset 40, but only"),
}


def play(name: str) -> subprocess.CompletedProcess[str]:
    """Runs the kit against the client with one trap."""
    command = [str(KIT), "-patience", "8s", "-only", TRAPS[name][2], sys.executable, __file__, name]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)


class Traps(unittest.TestCase):
    """Plays two scenarios at a time, because a client's start counts against the kit's patience."""

    def test_all(self) -> None:
        """Each trap is found out, and named."""
        with ThreadPoolExecutor(2) as pool:
            for name, run in zip(TRAPS, pool.map(play, TRAPS)):
                with self.subTest(name):
                    self.assertEqual(1, run.returncode, run.stdout)
                    self.assertIn(TRAPS[name][3], run.stdout)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        unittest.main()
    trap, place, _, _ = TRAPS[sys.argv[1]]
    setattr(client, place, trap)
    if trap is TrustsSequences:
        client.RETRYABLE.add(client.PRODUCER_UNKNOWN)
        client.PRODUCER_UNKNOWN = -1
    asyncio.run(client.main(sys.argv[2:]))
