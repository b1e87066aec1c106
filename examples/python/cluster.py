"""What the examples share: the gRPC stubs of the API, and a connection that moves on when its member fails."""

import asyncio
import itertools
import os
import sys
import uuid
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import grpc

# Compiles the .proto files on import. An application would generate its stubs once, as docs/guide-grpc.md shows.
sys.path.append(str(Path(__file__).resolve().parents[2] / "proto"))
kv_pb2 = grpc.protos("etcd/kv.proto")
rpc_pb2, rpc_pb2_grpc = grpc.protos_and_services("etcd/rpc.proto")
election_pb2, election_pb2_grpc = grpc.protos_and_services("etcd/election.proto")

ENDPOINTS = (os.environ.get("QUORATE_ENDPOINTS") or "127.0.0.1:2379").split(",")
MEMBER_FAILURES = grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED
TIMEOUT_SECONDS = 30  # Well within the three minutes for which Quorate remembers a request id.


class CallError(Exception):
    """A call was refused, or has timed out."""


class Connection:
    """Uses one member at a time, for one task. gRPC by itself stays with a member that hangs or is cut off."""

    def __init__(self) -> None:
        self._endpoints = itertools.cycle(ENDPOINTS)
        self._channel = connect(next(self._endpoints))

    async def call(self, stub: type, method: str, request: object, timeout: float | None = TIMEOUT_SECONDS) -> Any:
        """Makes a unary call. All attempts have one request id, so a write takes effect once. etcd ignores the id."""
        metadata = [("quorate-request-id", uuid.uuid4().hex)]
        attempts = self.run(lambda channel: getattr(stub(channel), method)(request, metadata=metadata))
        try:
            return await asyncio.wait_for(attempts, timeout)
        except TimeoutError:
            raise CallError("timed out") from None

    async def run(self, send: Callable[[grpc.aio.Channel], Awaitable[Any]]) -> Any:
        """Runs `send`, and runs it again on the next member whenever one fails."""
        while True:
            work, probes = asyncio.ensure_future(send(self._channel)), asyncio.create_task(probe(self._channel))
            try:
                await asyncio.wait([work, probes], return_when=asyncio.FIRST_COMPLETED)
                return (work if work.done() else probes).result()
            except grpc.aio.AioRpcError as error:
                if work.done() and error.code() not in MEMBER_FAILURES:
                    raise CallError(error.details()) from error
                print("leaving a member:", error.details(), file=sys.stderr)
            finally:
                work.cancel()
                probes.cancel()
            failed, self._channel = self._channel, connect(next(self._endpoints))
            await failed.close()
            await asyncio.sleep(0.5 / len(ENDPOINTS))


def connect(endpoint: str) -> grpc.aio.Channel:
    # A connection of its own lets a load balancer choose another member.
    options = [("grpc.use_local_subchannel_pool", 1)]
    if directory := os.environ.get("QUORATE_CERTS"):  # Read for each connection, because certificates are renewed.
        files = [Path(directory, name).read_bytes() for name in ("ca.crt", "tls.key", "tls.crt")]
        return grpc.aio.secure_channel(endpoint, grpc.ssl_channel_credentials(*files), options)
    return grpc.aio.insecure_channel(endpoint, options)


async def probe(channel: grpc.aio.Channel) -> None:
    """Makes a linearizable read every second, which fails unless the member is up to date and reaches a majority."""
    while True:
        await asyncio.sleep(1)
        await rpc_pb2_grpc.ClusterStub(channel).MemberList(rpc_pb2.MemberListRequest(linearizable=True), timeout=2)
