# /// script
# requires-python = ">=3.10"
# dependencies = ["grpcio==1.85.1", "grpcio-tools==1.85.1"]
# ///
"""Live configuration: prints the settings under /app/, and again whenever they change.

    uv run examples/python/configuration.py

Then try `quoratectl put /app/workers 8`. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
"""

import asyncio
import contextlib
import logging

import grpc
from cluster import CallError, Connection, kv_pb2, rpc_pb2, rpc_pb2_grpc

# The range of a prefix ends at the prefix with its last byte incremented.
PREFIX = {"key": b"/app/", "range_end": b"/app0"}
log = logging.getLogger(__name__)


def apply(settings: dict[bytes, bytes]) -> None:
    """This is where a service would switch to the new settings, if they are valid."""
    try:
        color = settings.get(b"/app/color", b"blue").decode()
        workers = int(settings.get(b"/app/workers", b"1"))
    except ValueError as error:
        log.warning("keeping the previous settings: %s", error)
        return
    print(f"color={color} workers={workers}", flush=True)


async def follow(channel: grpc.aio.Channel) -> None:
    """Reads the prefix and then applies its changes. Starting over also covers compactions and restored clusters."""
    read = await rpc_pb2_grpc.KVStub(channel).Range(rpc_pb2.RangeRequest(**PREFIX))
    settings = {kv.key: kv.value for kv in read.kvs}
    apply(settings)

    # Starting at the next revision, the watch neither misses a change nor repeats one.
    request = rpc_pb2.WatchRequest(create_request={**PREFIX, "start_revision": read.header.revision + 1})
    watch = rpc_pb2_grpc.WatchStub(channel).Watch([request])
    async for response in watch:
        if response.canceled:
            watch.cancel()
            raise CallError(response.cancel_reason or "missed changes have been compacted")
        for event in response.events:
            if event.type == kv_pb2.Event.DELETE:
                del settings[event.kv.key]
            else:
                settings[event.kv.key] = event.kv.value
        if response.events:
            apply(settings)  # Once per response, so that a transaction takes effect as a whole.


async def main() -> None:
    connection = Connection()
    while True:
        try:
            await connection.run(follow)
        except CallError as error:
            log.warning("reading again: %s", error)
        await asyncio.sleep(1)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main())
