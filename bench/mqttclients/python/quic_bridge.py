"""Carries each local TCP connection over a QUIC connection of aioquic, in one stream, as EMQX's clients do.

The arguments are the local port, the server's host and port, and the file of its certificate authority.
"""

import asyncio
import sys

from aioquic.asyncio.client import connect
from aioquic.quic.configuration import QuicConfiguration

local_port, host, port, ca = sys.argv[1:]


async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    while data := await source.read(1 << 16):
        target.write(data)
    target.write_eof()


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        async with connect(host, int(port), configuration=QuicConfiguration(alpn_protocols=["mqtt"], cafile=ca)) as connection:
            stream_reader, stream_writer = await connection.create_stream()
            await asyncio.gather(copy(reader, stream_writer), copy(stream_reader, writer))
    except ConnectionError as error:
        print(error, file=sys.stderr)
    finally:
        writer.close()


async def main() -> None:
    server = await asyncio.start_server(carry, "127.0.0.1", int(local_port))
    print("listening", flush=True)
    await server.serve_forever()


asyncio.run(main())
