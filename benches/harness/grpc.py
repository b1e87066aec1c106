"""The etcd calls that the harness makes itself, on a minimal HTTP/2 client.

Starting a client process for each probe would distort the time to the first response after a restart.
Responses are read from DATA frames alone; a call that ends without one has failed. Headers are sent
without compression, and the headers of responses are not decoded.
"""

import socket
import struct
from collections.abc import Iterator

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, END_HEADERS, ACK = 1, 4, 1
INITIAL_WINDOW_SIZE = 4
# A connection can receive this much in all, because its flow-control window is never replenished.
WINDOW_BYTES = 1 << 30
# What HTTP/2 allows a sender until its peer announces more.
DEFAULT_WINDOW_BYTES, FRAME_BYTES_MAX = 65_535, 16_384


class CallFailed(Exception):
    """The call failed: no server listens, the connection broke, or the server returned an error."""


def _varint(number):
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)
    return bytes(out)


def field(number, value):
    """Encodes one protobuf field: bytes with their length, or a number."""
    if isinstance(value, bytes):
        return _varint(number << 3 | 2) + _varint(len(value)) + value
    return _varint(number << 3) + _varint(int(value))


def decode(message):
    """Decodes a message into the last value of each field, by number. Bytes are not decoded further."""
    return dict(_fields(message))


def repeated(message, number):
    """Decodes all values of one field of a message."""
    return [value for found, value in _fields(message) if found == number]


def _fields(message):
    at = 0

    def varint():
        nonlocal at
        result = shift = 0
        while True:
            byte = message[at]
            at += 1
            result |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return result

    while at < len(message):
        tag = varint()
        if tag & 7 == 0:
            yield tag >> 3, varint()
        elif tag & 7 == 2:
            length = varint()
            yield tag >> 3, message[at:at + length]
            at += length
        else:
            raise CallFailed("the answer has a field of unknown kind")


class Client:
    """A connection to one member, for one call at a time."""

    def __init__(self, address, timeout=1.0):
        host, port = address.rsplit(":", 1)
        self.address, self.stream = address, -1
        self.initial_window = self.connection_window = self.stream_window = DEFAULT_WINDOW_BYTES
        try:
            self.socket = socket.create_connection((host, int(port)), timeout)
            self.socket.settimeout(timeout)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
                                + frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES))
                                + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES)))
        except OSError as error:
            raise CallFailed(str(error)) from error

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def call(self, path, message, timeout=None):
        """Calls a method and returns the response message."""
        if timeout is not None:
            self.socket.settimeout(timeout)
        return decode(self.unary(path, message))

    def unary(self, path: str, message: bytes) -> bytes:
        """Calls a method and returns the response message without decoding it."""
        responses = list(self.responses(path, message))
        if not responses:
            raise CallFailed(f"the server refused the call {path}")
        return responses[0]

    def responses(self, path: str, message: bytes) -> Iterator[bytes]:
        """Calls a method and yields its response messages as they arrive."""
        self.stream += 2
        self.stream_window = self.initial_window
        received = bytearray()
        try:
            self._send(path, b"\0" + struct.pack(">I", len(message)) + message)
            is_over = False
            while not is_over:
                is_over = self._receive(received)
                while len(received) >= (end := 5 + int.from_bytes(received[1:5], "big")):
                    yield bytes(received[5:end])
                    del received[:end]
        except OSError as error:
            raise CallFailed(str(error)) from error

    def _send(self, path: str, body: bytes) -> None:
        head = frame(HEADERS, END_HEADERS, self.stream, headers(path, self.address))
        sent = 0
        while sent < len(body):
            size = min(len(body) - sent, FRAME_BYTES_MAX, self.connection_window, self.stream_window)
            if size <= 0:
                if self._receive(bytearray()):
                    raise CallFailed(f"the server refused the call {path}")
                continue
            flags = END_STREAM if sent + size == len(body) else 0
            self.socket.sendall(head + frame(DATA, flags, self.stream, body[sent:sent + size]))
            head = b""
            sent += size
            self.connection_window -= size
            self.stream_window -= size

    def _receive(self, data: bytearray) -> bool:
        """Handles one frame, and appends the data of the current call to `data`. Returns whether the call is over."""
        kind, flags, stream, payload = self._read_frame()
        if kind == SETTINGS and not flags & ACK:
            window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.initial_window)
            self.stream_window += window - self.initial_window
            self.initial_window = window
            self.socket.sendall(frame(SETTINGS, ACK, 0, b""))
        elif kind == PING and not flags & ACK:
            self.socket.sendall(frame(PING, ACK, 0, payload))
        elif kind == WINDOW_UPDATE and stream == 0:
            self.connection_window += int.from_bytes(payload, "big")
        elif kind == WINDOW_UPDATE and stream == self.stream:
            self.stream_window += int.from_bytes(payload, "big")
        elif kind == GOAWAY or (kind == RST_STREAM and stream == self.stream):
            raise CallFailed("the server ended the call")
        elif stream == self.stream and kind in (DATA, HEADERS):
            data += payload if kind == DATA else b""
            return bool(flags & END_STREAM)
        return False

    def _read_frame(self):
        head = self._read(9)
        length, kind, flags = int.from_bytes(head[:3], "big"), head[3], head[4]
        return kind, flags, int.from_bytes(head[5:], "big") & 0x7FFFFFFF, self._read(length)

    def _read(self, size):
        data = b""
        while len(data) < size:
            part = self.socket.recv(size - len(data))
            if not part:
                raise CallFailed("the connection was closed")
            data += part
        return data

    def get(self, key=b"00000000", timeout=None):
        """A linearizable read of one key; returns (count, revision)."""
        return _count_and_revision(self.call("/etcdserverpb.KV/Range", field(1, key), timeout))

    def count(self, timeout=60.0):
        """The number of keys, and the revision."""
        request = field(1, b"\0") + field(2, b"\0") + field(9, True)
        return _count_and_revision(self.call("/etcdserverpb.KV/Range", request, timeout))

    def range(self, key: bytes, end: bytes) -> int:
        """Reads a range with its values, and returns the number of its keys."""
        return _count_and_revision(self.call("/etcdserverpb.KV/Range", field(1, key) + field(2, end)))[0]

    def compact(self, revision, physical=True, timeout=600.0):
        """Compacts at `revision`. With `physical` it returns once the space is free."""
        request = field(1, revision) + field(2, physical)
        self.call("/etcdserverpb.KV/Compact", request, timeout)


def _count_and_revision(answer):
    return answer.get(4, 0), decode(answer.get(1, b"")).get(3, 0)


def frame(kind, flags, stream, payload):
    """Encodes an HTTP/2 frame."""
    head = len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big")
    return head + payload


def headers(path, authority):
    """Encodes the headers of a call."""
    def text(value):
        # Lengths up to 126 fit the 7-bit length prefix.
        return bytes([len(value)]) + value.encode()

    fields = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", authority),
              ("content-type", "application/grpc"), ("te", "trailers")]
    return b"".join(b"\0" + text(name) + text(value) for name, value in fields)
