# /// script
# requires-python = ">=3.10"
# dependencies = ["grpcio==1.85.1", "grpcio-tools==1.85.1"]
# ///
"""Plain gRPC, without a client library: increments a counter with a compare-and-swap.

    uv run examples/python/grpc_client.py

cluster.py generates the stubs from proto/. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
"""

import asyncio
import sys

import grpc
from cluster import connect, rpc_pb2, rpc_pb2_grpc

TIMEOUT_SECONDS = 10  # By default, a gRPC call has no deadline.


async def increment(kv: rpc_pb2_grpc.KVStub, key: bytes) -> int:
    while True:
        try:
            read = await kv.Range(rpc_pb2.RangeRequest(key=key), timeout=TIMEOUT_SECONDS)
            # The revision of a missing key compares equal to 0.
            count, revision = (int(read.kvs[0].value), read.kvs[0].mod_revision) if read.kvs else (0, 0)
        except grpc.aio.AioRpcError as error:
            sys.exit(f"cannot read the counter: {error.code().name}: {error.details()}")
        except ValueError as error:
            sys.exit(f"the counter is not a number: {error}")

        unchanged = rpc_pb2.Compare(key=key, target="MOD", result="EQUAL", mod_revision=revision)
        put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=b"%d" % (count + 1)))
        try:
            response = await kv.Txn(rpc_pb2.TxnRequest(compare=[unchanged], success=[put]), timeout=TIMEOUT_SECONDS)
        except grpc.aio.AioRpcError as error:
            # After a timeout or a lost connection, starting over could count twice.
            sys.exit(f"the increment may or may not have happened: {error.code().name}: {error.details()}")
        if response.succeeded:
            return count + 1
        # Another client was faster and nothing was written, so it is safe to start over.


async def main() -> None:
    async with connect() as channel:
        print("visits:", await increment(rpc_pb2_grpc.KVStub(channel), b"/counters/visits"))


if __name__ == "__main__":
    asyncio.run(main())
