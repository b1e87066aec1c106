# /// script
# requires-python = ">=3.15"
# dependencies = ["grpcio==1.86.1", "grpcio-tools==1.86.1"]
# ///
"""Live configuration: prints the settings under /app/, and again whenever they change.

    uv run examples/python/configuration.py

Then try `quoratectl put /app/workers 8 --wait`, which waits for this program's report, and `quoratectl rollout /app/`.
QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
"""

import asyncio
import contextlib
import json
import logging
import signal
import socket

import grpc
from cluster import CallError, Connection, kv_pb2, rpc_pb2, rpc_pb2_grpc

# The range of a prefix ends at the prefix with its last byte incremented.
PREFIX = {"key": b"/app/", "range_end": b"/app0"}
# Each copy of a program needs a name of its own.
REPORT = b"quorate-reports:/app/#" + socket.gethostname().encode()
log = logging.getLogger(__name__)


def apply(settings: dict[bytes, bytes]) -> str | None:
    """This is where a service would switch to the new settings. Returns why not, if they are invalid."""
    try:
        color = settings.get(b"/app/color", b"blue").decode()
        workers = int(settings.get(b"/app/workers", b"1"))
    except ValueError as error:
        log.warning("keeping the previous settings: %s", error)
        return str(error)
    print(f"color={color} workers={workers}", flush=True)
    return None


class Reporter:
    """Writes the two keys that `quoratectl rollout` and `--wait` read; see "Rollouts" in docs/quoratectl.md."""

    def __init__(self) -> None:
        self.lease = 0
        self.record: dict[str, int | str | None] = {"revision": 0, "error": None}

    def note(self, revision: int, keys: int, error: str | None) -> None:
        """Records that the settings of a revision were applied, or why not."""
        self.record.update(seen_revision=revision, seen_keys=keys, error=error)
        if error is None:
            self.record["revision"] = revision

    async def send(self, channel: grpc.aio.Channel) -> None:
        alive = {"key": REPORT + b"/alive", "lease": self.lease}
        record = {"key": REPORT + b"/record", "value": json.dumps(self.record).encode()}
        txn = rpc_pb2.TxnRequest(success=[{"request_put": alive}, {"request_put": record}])
        await rpc_pb2_grpc.KVStub(channel).Txn(txn)

    async def keep_alive(self, channel: grpc.aio.Channel) -> None:
        while True:
            await asyncio.sleep(3)
            renewal = rpc_pb2.LeaseKeepAliveRequest(ID=self.lease)
            async for response in rpc_pb2_grpc.LeaseStub(channel).LeaseKeepAlive([renewal]):
                if response.TTL <= 0:
                    raise CallError("the report's lease has expired")

    async def leave(self, connection: Connection) -> None:
        """Removes the report, so that no wait fails because this program is gone. A rejection stays."""
        # Without the lease, a report that is still on its way is refused. It may have expired already.
        with contextlib.suppress(CallError):
            await connection.call(rpc_pb2_grpc.LeaseStub, "LeaseRevoke", rpc_pb2.LeaseRevokeRequest(ID=self.lease), 5)
        if self.record["error"] is None:
            deletion = rpc_pb2.DeleteRangeRequest(key=REPORT + b"/record")
            await connection.call(rpc_pb2_grpc.KVStub, "DeleteRange", deletion, 5)


async def follow(channel: grpc.aio.Channel, report: Reporter) -> None:
    """Reads the prefix and then applies its changes. Starting over also covers compactions and restored clusters."""
    read = await rpc_pb2_grpc.KVStub(channel).Range(rpc_pb2.RangeRequest(**PREFIX))
    settings = {kv.key: kv.value for kv in read.kvs}
    # The settings come first, so that they still arrive while the cluster refuses reports.
    report.note(read.header.revision, len(settings), apply(settings))
    report.lease = (await rpc_pb2_grpc.LeaseStub(channel).LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=10))).ID
    await report.send(channel)

    changes = asyncio.create_task(watch(channel, settings, read.header.revision, report))
    renewal = asyncio.create_task(report.keep_alive(channel))
    try:
        [ended, *_], _ = await asyncio.wait([changes, renewal], return_when=asyncio.FIRST_COMPLETED)
        ended.result()
    finally:
        changes.cancel()
        renewal.cancel()


async def watch(channel: grpc.aio.Channel, settings: dict[bytes, bytes], revision: int, report: Reporter) -> None:
    # Starting at the next revision, the watch neither misses a change nor repeats one.
    request = rpc_pb2.WatchRequest(create_request={**PREFIX, "start_revision": revision + 1})
    stream = rpc_pb2_grpc.WatchStub(channel).Watch([request])
    try:
        async for response in stream:
            if response.canceled:
                raise CallError(response.cancel_reason or "missed changes have been compacted")
            for event in response.events:
                if event.type == kv_pb2.Event.DELETE:
                    del settings[event.kv.key]
                else:
                    settings[event.kv.key] = event.kv.value
            if response.events:  # Once per response, so that a transaction takes effect as a whole.
                report.note(response.events[-1].kv.mod_revision, len(settings), apply(settings))
                await report.send(channel)
    finally:
        stream.cancel()


async def keep_following(connection: Connection, report: Reporter) -> None:
    while True:
        try:
            await connection.run(lambda channel: follow(channel, report))
        except CallError as error:
            log.warning("reading again: %s", error)
        await asyncio.sleep(1)


async def main() -> None:
    connection, report = Connection(), Reporter()
    work = asyncio.create_task(keep_following(connection, report))
    for stop in signal.SIGINT, signal.SIGTERM:
        asyncio.get_running_loop().add_signal_handler(stop, work.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await work
    try:
        await report.leave(connection)
    except CallError as error:
        log.warning("the report stays: %s", error)


if __name__ == "__main__":
    asyncio.run(main())
