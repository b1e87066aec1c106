# /// script
# requires-python = ">=3.10"
# dependencies = ["grpcio==1.85.1", "grpcio-tools==1.85.1"]
# ///
"""Leader election: of all running copies, only the leader writes reports. Start it in several terminals:

    uv run examples/python/leader_election.py

Ctrl-C hands over at once. A leader that loses its lease exits with an error, for its supervisor to restart it.
QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import sys
from time import monotonic

import grpc
from cluster import connect, election_pb2, election_pb2_grpc, rpc_pb2, rpc_pb2_grpc

TTL_SECONDS = 5
MARGIN_SECONDS = 0.5  # Work stops this long before the lease can expire.


async def keep_alive(leases: rpc_pb2_grpc.LeaseStub, lease: int, expiry: float) -> str:
    """Renews the lease, and returns before it can expire. A renewal counts from the time at which it was sent."""
    while (left := expiry - MARGIN_SECONDS - monotonic()) > 0:
        sent = monotonic()
        with contextlib.suppress(grpc.aio.AioRpcError):
            async for renewal in leases.LeaseKeepAlive([rpc_pb2.LeaseKeepAliveRequest(ID=lease)], timeout=left):
                expiry = sent + renewal.TTL  # The TTL is 0 if the lease has expired or was revoked.
        await asyncio.sleep(min(1, expiry - MARGIN_SECONDS - monotonic()))
    return "stopped: the lease is lost"


async def lead(channel: grpc.aio.Channel, lease: int) -> str:
    """Waits to be elected, and then works until it is cancelled or a write is refused."""
    print("campaigning", flush=True)
    request = election_pb2.CampaignRequest(name=b"/elections/reports", lease=lease, value=b"python-%d" % os.getpid())
    while True:
        try:
            leader = (await election_pb2_grpc.ElectionStub(channel).Campaign(request)).leader
            break
        except grpc.aio.AioRpcError as error:
            print("campaigning again:", error.details(), file=sys.stderr)
            await asyncio.sleep(1)
    # Every later leader has a larger token. Send it with writes to other systems, and have them refuse smaller ones.
    print("leading with token", leader.rev, flush=True)

    # The process may be paused at any point, so every write is fenced: it requires that this leader's key exists.
    fence = rpc_pb2.Compare(key=leader.key, target="CREATE", result="EQUAL", create_revision=leader.rev)
    for number in itertools.count(1):
        put = rpc_pb2.PutRequest(key=b"/reports/latest", value=b"report %d, token %d" % (number, leader.rev))
        txn = rpc_pb2.TxnRequest(compare=[fence], success=[{"request_put": put}])
        try:
            if not (await rpc_pb2_grpc.KVStub(channel).Txn(txn, timeout=TTL_SECONDS)).succeeded:
                break
            print("wrote report", number, flush=True)
        except grpc.aio.AioRpcError as error:
            print(f"report {number} may not have been written: {error.details()}", file=sys.stderr)
        await asyncio.sleep(1)
    return "stopped: the write was refused"


async def main() -> str | None:
    async with connect() as channel:
        leases, sent = rpc_pb2_grpc.LeaseStub(channel), monotonic()
        lease = await leases.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=TTL_SECONDS), timeout=TTL_SECONDS)
        work = asyncio.create_task(lead(channel, lease.ID))
        renewal = asyncio.create_task(keep_alive(leases, lease.ID, sent + lease.TTL))
        for stop in signal.SIGINT, signal.SIGTERM:
            asyncio.get_running_loop().add_signal_handler(stop, work.cancel)
        [ended, *_], _ = await asyncio.wait([work, renewal], return_when=asyncio.FIRST_COMPLETED)
        work.cancel()
        renewal.cancel()
        await asyncio.wait([work, renewal])
        with contextlib.suppress(grpc.aio.AioRpcError):  # If this fails, the next candidate waits for the expiry.
            await leases.LeaseRevoke(rpc_pb2.LeaseRevokeRequest(ID=lease.ID), timeout=TTL_SECONDS)
        return None if ended.cancelled() else ended.result()


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
