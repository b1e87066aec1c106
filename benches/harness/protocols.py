"""The requests of the Redis, ZooKeeper and DynamoDB protocols that `apis` sends itself, and their framing."""

import json
import re
import struct
from typing import Protocol


class Api(Protocol):
    """Encodes the requests for numbered entries, and finds the ends of responses."""

    NAME: str
    # The scheme of the API's URLs in a member's flags.
    SCHEME: str

    def handshake(self) -> list[bytes]:
        """The requests that each connection begins with."""

    def setup(self) -> list[bytes]:
        """The requests that prepare an empty server."""

    def create(self, number: int, value: bytes) -> bytes:
        """Writes a new entry."""

    def response_end(self, data: bytes, start: int) -> int | None:
        """Where the response at `start` ends, or None if it is incomplete. Raises RuntimeError if it is an error."""


class Redis:
    """SET, with the keys that redis-benchmark uses."""

    NAME, SCHEME = "Redis", "redis"

    def handshake(self) -> list[bytes]:
        return []

    def setup(self) -> list[bytes]:
        return []

    def create(self, number: int, value: bytes) -> bytes:
        return b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$%d\r\n%b\r\n" % (number, len(value), value)

    def response_end(self, data: bytes, start: int) -> int | None:
        end = data.find(b"\r\n", start) + 2
        if end < 2:
            return None
        if data.startswith(b"-", start):
            raise RuntimeError(f"a Redis command got {data[start:end]!r}")
        return end


def sized(data: bytes) -> bytes:
    """Encodes a frame, buffer or string of ZooKeeper's protocol."""
    return struct.pack(">i", len(data)) + data


class ZooKeeper:
    """Creates children of the root."""

    NAME, SCHEME = "ZooKeeper", "zookeeper"
    CREATE = 1
    XID = 1
    SESSION_TIMEOUT_MS = 30_000
    PERSISTENT = struct.pack(">i", 0)
    # One entry, which gives all five permissions to everyone.
    OPEN_ACL = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")

    def handshake(self) -> list[bytes]:
        return [sized(struct.pack(">iqiq", 0, 0, self.SESSION_TIMEOUT_MS, 0) + sized(bytes(16)) + b"\0")]

    def setup(self) -> list[bytes]:
        return []

    def create(self, number: int, value: bytes) -> bytes:
        header = struct.pack(">ii", self.XID, self.CREATE)
        return sized(header + sized(b"/%08d" % number) + sized(value) + self.OPEN_ACL + self.PERSISTENT)

    def response_end(self, data: bytes, start: int) -> int | None:
        header = struct.Struct(">iiqi")
        if len(data) < start + header.size:
            return None
        length, xid, _, error = header.unpack_from(data, start)
        # The response to the handshake has no header; its protocol version, 0, is in the place of the xid.
        if xid == self.XID and error:
            raise RuntimeError(f"a ZooKeeper request got the error {error}")
        end = start + 4 + length
        return end if end <= len(data) else None


class DynamoDb:
    """Unsigned PutItem and consistent GetItem, on a table without indexes."""

    NAME, SCHEME = "DynamoDB", "http"
    HEAD = re.compile(rb"HTTP/1.1 (\d+).*?content-length: (\d+).*?\r\n\r\n", re.DOTALL)

    def _request(self, operation: bytes, body: bytes) -> bytes:
        return (b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-amz-json-1.0\r\n"
                b"X-Amz-Target: DynamoDB_20120810.%b\r\nContent-Length: %d\r\n\r\n%b" % (operation, len(body), body))

    def handshake(self) -> list[bytes]:
        return []

    def setup(self) -> list[bytes]:
        table = {"TableName": "bench", "BillingMode": "PAY_PER_REQUEST",
                 "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
                 "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]}
        return [self._request(b"CreateTable", json.dumps(table).encode())]

    def create(self, number: int, value: bytes) -> bytes:
        body = b'{"TableName":"bench","Item":{"id":{"S":"%08d"},"value":{"S":"%b"}}}' % (number, value)
        return self._request(b"PutItem", body)

    def read(self, number: int) -> bytes:
        body = b'{"TableName":"bench","ConsistentRead":true,"Key":{"id":{"S":"%08d"}}}' % number
        return self._request(b"GetItem", body)

    def response_end(self, data: bytes, start: int) -> int | None:
        head = self.HEAD.match(data, start)
        if not head or len(data) < head.end() + int(head[2]):
            return None
        end = head.end() + int(head[2])
        if head[1] != b"200":
            raise RuntimeError(f"a DynamoDB request got {data[head.end():end]!r}")
        return end
