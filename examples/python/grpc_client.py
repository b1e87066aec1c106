# /// script
# requires-python = ">=3.15"
# dependencies = ["grpcio==1.86.1", "grpcio-tools==1.86.1"]
# ///
"""Plain gRPC, without a client library: increments a counter with a compare-and-swap.

    uv run examples/python/grpc_client.py

cluster.py generates the stubs from proto/. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.
"""

import asyncio
import sys

from cluster import CallError, Connection, rpc_pb2, rpc_pb2_grpc


async def increment(key: bytes) -> int:
    connection = Connection()
    while True:
        try:
            read = await connection.call(rpc_pb2_grpc.KVStub, "Range", rpc_pb2.RangeRequest(key=key))
            # The revision of a missing key compares equal to 0.
            count, revision = (int(read.kvs[0].value), read.kvs[0].mod_revision) if read.kvs else (0, 0)
        except CallError as error:
            sys.exit(f"cannot read the counter: {error}")
        except ValueError as error:
            sys.exit(f"the counter is not a number: {error}")

        unchanged = rpc_pb2.Compare(key=key, target="MOD", result="EQUAL", mod_revision=revision)
        put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=b"%d" % (count + 1)))
        txn = rpc_pb2.TxnRequest(compare=[unchanged], success=[put])
        try:
            # All attempts have the same request id, so a repetition gets the response of the first.
            response = await connection.call(rpc_pb2_grpc.KVStub, "Txn", txn)
        except CallError as error:
            # Starting over, with another id, could count twice.
            sys.exit(f"the increment may or may not have happened: {error}")
        if response.succeeded:
            return count + 1
        # Another client was faster and nothing was written, so it is safe to start over.


if __name__ == "__main__":
    print("visits:", asyncio.run(increment(b"/counters/visits")))
