"""Connections for JSON over HTTP, and for the pipelined requests of Redis and ZooKeeper."""

import json
import select
import socket
from base64 import b64encode
from collections.abc import Callable
from http.client import HTTPConnection, HTTPResponse
from typing import Any, Self

from .trial import TIMEOUT_SECONDS


class Http:
    """An HTTP/1.1 connection. Every status but 200 is an error."""

    def __init__(self, address: str) -> None:
        self.connection = HTTPConnection(address, timeout=TIMEOUT_SECONDS)
        self.connection.connect()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def open(self, path: str, body: object = None, headers: dict[str, str] | None = None) -> HTTPResponse:
        """Posts `body` as JSON, with its bytes in base64. Without a body, it sends a GET request."""
        text = None if body is None else json.dumps(body, default=lambda data: b64encode(data).decode()).encode()
        self.connection.request("GET" if text is None else "POST", path, text, headers or {})
        response = self.connection.getresponse()
        if response.status != 200:
            raise RuntimeError(f"{path} returned {response.status}: {response.read(500)!r}")
        return response

    def call(self, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        """Like `open`, but returns the parsed response."""
        return json.load(self.open(path, body, headers))


class Pipeline:
    """A TCP connection that receives while it sends, so that no number of requests can fill both buffers."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def exchange(self, requests: bytes, is_complete: Callable[[bytearray], bool]) -> bytes:
        """Sends `requests`, and returns all that has arrived once it `is_complete`."""
        unsent = memoryview(requests)
        received = bytearray()
        while not is_complete(received):
            readable, writable, _ = select.select([self.socket], [self.socket] if unsent else [], [], TIMEOUT_SECONDS)
            if writable:
                unsent = unsent[self.socket.send(unsent):]
            if readable:
                data = self.socket.recv(1 << 18)
                if not data:
                    raise RuntimeError("the server has closed the connection")
                received += data
            elif not writable:
                raise RuntimeError(f"the server has not responded for {TIMEOUT_SECONDS} s")
        return bytes(received)
