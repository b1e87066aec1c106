"""What the examples share: the gRPC stubs of the API, and a channel to the cluster."""

import os
import socket
import sys
from pathlib import Path

import grpc

# Compiles the .proto files on import. An application would generate its stubs once, as docs/guide-grpc.md shows.
sys.path.append(str(Path(__file__).resolve().parents[2] / "proto"))
kv_pb2 = grpc.protos("etcd/kv.proto")
rpc_pb2, rpc_pb2_grpc = grpc.protos_and_services("etcd/rpc.proto")
election_pb2, election_pb2_grpc = grpc.protos_and_services("etcd/election.proto")


def connect() -> grpc.aio.Channel:
    """Returns a channel that uses the first reachable member, and moves to another if the connection is lost."""
    addresses = []
    for endpoint in (os.environ.get("QUORATE_ENDPOINTS") or "127.0.0.1:2379").split(","):
        host, port = endpoint.split(":")
        # A target with several addresses cannot contain host names.
        addresses.append(f"{socket.gethostbyname(host)}:{port}")
    # Pings detect a member that has vanished without closing the connection.
    options = [("grpc.keepalive_time_ms", 10_000), ("grpc.http2.max_pings_without_data", 0)]
    return grpc.aio.insecure_channel("ipv4:" + ",".join(addresses), options)
