"""A client for all four APIs of a member in Kubernetes, with TLS."""

import json
import socket
import ssl
import struct
from contextlib import closing
from http.client import HTTPConnection, HTTPException

from support import Object

HOST = "quorate-client.default.svc"
PORTS = {"client": 2379, "redis": 6379, "zookeeper": 2281, "dynamodb": 8000, "peer": 2380}


class Client:
    """Connects to the pod at `address`, and verifies its certificate against the name of the client service."""

    def __init__(self, address: str, timeout_seconds: float = 60, certificate: str = "quorate-client") -> None:
        self.address = address
        self.timeout_seconds = timeout_seconds
        self.tls = ssl.create_default_context(cafile="certs/ca.crt")
        self.tls.load_cert_chain(f"certs/{certificate}/tls.crt", f"certs/{certificate}/tls.key")

    def connect(self, api: str) -> ssl.SSLSocket:
        plain = socket.create_connection((self.address, PORTS[api]), self.timeout_seconds)
        return self.tls.wrap_socket(plain, server_hostname=HOST)

    def post(self, api: str, path: str, body: Object, headers: dict[str, str]) -> Object:
        with closing(HTTPConnection(HOST)) as connection:
            connection.sock = self.connect(api)
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise HTTPException(text)
            return json.loads(text)

    def opens_peer_port(self) -> bool:
        try:
            with self.connect("peer") as connection:
                connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
                return connection.recv(100).startswith(b"HTTP/")
        except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
            return False

    def dynamodb(self, operation: str, body: Object) -> Object:
        headers = {
            "X-Amz-Target": f"DynamoDB_20120810.{operation}",
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Date": "20260101T000000Z",
            "Authorization": "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/dynamodb/aws4_request, "
            "SignedHeaders=host, Signature=0",
        }
        return self.post("dynamodb", "/", body, headers)

    def redis(self, command: str) -> bytes:
        """The first line of the reply."""
        with self.connect("redis") as connection, connection.makefile("rb") as replies:
            connection.sendall(f"{command}\r\n".encode())
            return replies.readline().strip()

    def zookeeper(self, opcode: int, request: bytes) -> int:
        """Sends one request in a new session, and returns its error code."""
        handshake = struct.pack(">iqiqi16s", 0, 0, 10000, 0, 16, b"")
        with self.connect("zookeeper") as connection, connection.makefile("rb") as replies:
            for frame in (handshake, struct.pack(">ii", 1, opcode) + request):
                connection.sendall(sized(frame))
                reply = replies.read(int.from_bytes(replies.read(4), "big"))
        return struct.unpack_from(">iqi", reply)[2]

    def write_to_all_apis(self) -> None:
        self.post("client", "/v3/kv/put", {"key": "YQ==", "value": "MQ=="}, {})
        assert self.redis("SET a 1") == b"+OK"
        open_acl = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
        create = 1
        assert self.zookeeper(create, sized(b"/a") + sized(b"") + open_acl + bytes(4)) == 0
        table = {
            "TableName": "orders",
            "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        }
        self.dynamodb("CreateTable", table)

    def read_from_all_apis(self) -> None:
        assert self.post("client", "/v3/kv/range", {"key": "YQ=="}, {})["kvs"][0]["value"] == "MQ=="
        assert self.redis("EXISTS a") == b":1"
        exists = 3
        assert self.zookeeper(exists, sized(b"/a") + bytes(1)) == 0
        assert self.dynamodb("ListTables", {})["TableNames"] == ["orders"]


def sized(data: bytes) -> bytes:
    """A frame or a string of ZooKeeper's protocol."""
    return struct.pack(">i", len(data)) + data
