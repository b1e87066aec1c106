# /// script
# requires-python = ">=3.15"
# dependencies = ["grpcio==1.86.1", "grpcio-tools==1.86.1"]
# ///
"""Leader election: of all running copies, only the leader writes reports. Start it in several terminals:

    uv run examples/python/leader_election.py

Ctrl-C hands over at once. A candidate that loses its lease exits with 75, for its supervisor to restart it.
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
from cluster import (
    CallError,
    Connection,
    election_pb2,
    election_pb2_grpc,
    rpc_pb2,
    rpc_pb2_grpc,
)

TTL_SECONDS = 5
MARGIN_SECONDS = 0.5  # Work stops this long before the lease can expire.


async def keep_alive(connection: Connection, lease: int, expiry: float) -> str:
    """Renews the lease, and returns before it can expire. A renewal counts from the time at which it was sent."""

    async def renew(channel: grpc.aio.Channel) -> None:
        nonlocal expiry
        sent = monotonic()
        async for renewal in rpc_pb2_grpc.LeaseStub(channel).LeaseKeepAlive([rpc_pb2.LeaseKeepAliveRequest(ID=lease)]):
            expiry = sent + renewal.TTL  # The TTL is 0 if the lease has expired or was revoked.

    while (left := expiry - MARGIN_SECONDS - monotonic()) > 0:
        with contextlib.suppress(CallError, asyncio.TimeoutError):
            await asyncio.wait_for(connection.run(renew), left)
        await asyncio.sleep(min(1, expiry - MARGIN_SECONDS - monotonic()))
    return "the lease is lost"


async def lead(connection: Connection, lease: int) -> str:
    """Waits to be elected, and then works until it is cancelled or a write is refused."""
    print("campaigning", flush=True)
    request = election_pb2.CampaignRequest(name=b"/elections/reports", lease=lease, value=b"python-%d" % os.getpid())
    while True:
        try:
            leader = (await connection.call(election_pb2_grpc.ElectionStub, "Campaign", request, timeout=None)).leader
            break
        except CallError as error:
            print("campaigning again:", error, file=sys.stderr)
            await asyncio.sleep(1)
    # Every later leader has a larger token. Send it with writes to other systems, and have them refuse smaller ones.
    print("leading with token", leader.rev, flush=True)

    # The process may be paused at any point, so every write is fenced: it requires that this leader's key exists.
    fence = rpc_pb2.Compare(key=leader.key, target="CREATE", result="EQUAL", create_revision=leader.rev)
    for number in itertools.count(1):
        put = rpc_pb2.PutRequest(key=b"/reports/latest", value=b"report %d, token %d" % (number, leader.rev))
        txn = rpc_pb2.TxnRequest(compare=[fence], success=[{"request_put": put}])
        try:
            if not (await connection.call(rpc_pb2_grpc.KVStub, "Txn", txn)).succeeded:
                break
            print("wrote report", number, flush=True)
        except CallError as error:
            print(f"report {number} may not have been written: {error}", file=sys.stderr)
        await asyncio.sleep(1)
    return "the write was refused"


async def main() -> str | None:
    """Returns why the candidate has stopped, unless a signal told it to."""
    connection, leases, sent = Connection(), rpc_pb2_grpc.LeaseStub, monotonic()
    try:
        lease = await connection.call(leases, "LeaseGrant", rpc_pb2.LeaseGrantRequest(TTL=TTL_SECONDS))
    except CallError as error:
        return f"cannot get a lease: {error}"
    work = asyncio.create_task(lead(Connection(), lease.ID))
    renewal = asyncio.create_task(keep_alive(connection, lease.ID, sent + lease.TTL))
    for stop in signal.SIGINT, signal.SIGTERM:
        asyncio.get_running_loop().add_signal_handler(stop, work.cancel)
    [ended, *_], _ = await asyncio.wait([work, renewal], return_when=asyncio.FIRST_COMPLETED)
    work.cancel()
    renewal.cancel()
    await asyncio.wait([work, renewal])
    with contextlib.suppress(CallError):  # If this fails, the next candidate waits for the expiry.
        await connection.call(leases, "LeaseRevoke", rpc_pb2.LeaseRevokeRequest(ID=lease.ID), TTL_SECONDS)
    return None if ended.cancelled() else ended.result()


if __name__ == "__main__":
    reason = asyncio.run(main())
    if reason:
        print("stopped:", reason, file=sys.stderr)
        sys.exit(os.EX_TEMPFAIL)
