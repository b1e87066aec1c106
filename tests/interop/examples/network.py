"""Proxies between an example and the members, which cut connections, hang, and delay a request."""

import contextlib
import queue
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

# From HTTP/2.
PREFACE_BYTES, FRAME_HEADER_BYTES = 24, 9
DATA, HEADERS = 0, 1


@dataclass
class Delay:
    """Holds back the next request that contains `text`, and all that follows it on its connection.

    With `drops_response`, the connection is closed when the response arrives.
    """

    text: bytes
    drops_response: bool = False
    request: queue.Queue[bytes] = field(default_factory=queue.Queue)
    release: threading.Event = field(default_factory=threading.Event)
    response: queue.Queue[bytes] = field(default_factory=queue.Queue)


class Network:
    """One proxy for each member. `endpoints` lists them, after an address that refuses connections."""

    def __init__(self, members: list[str]) -> None:
        self.delay: Delay | None = None
        self.last_used = members[0]
        self._members = members
        self._lock = threading.Lock()
        self._unreachable: set[str] = set()
        self._hung = {member: threading.Event() for member in members}
        self._connections: list[tuple[str, socket.socket]] = []
        self._refusing = socket.socket()
        self._refusing.bind(("127.0.0.1", 0))
        listeners = [socket.create_server(("127.0.0.1", 0)) for _ in members]
        for listener, member in zip(listeners, members):
            spawn(self._accept, listener, member)
        self.endpoints = ",".join(f"127.0.0.1:{it.getsockname()[1]}" for it in [self._refusing, *listeners])

    def cut(self, *members: str) -> None:
        """Makes these members unreachable, or all of them if none is given."""
        with self._lock:
            self._unreachable.update(members or self._members)
            for member, connection in self._connections:
                if member in self._unreachable:
                    shut_down(connection)

    def hang(self, member: str) -> None:
        """Discards all further responses of this member, and leaves its connections open."""
        self._hung[member].set()

    def heal(self) -> None:
        with self._lock:
            self._unreachable.clear()

    def _accept(self, listener: socket.socket, member: str) -> None:
        host, port = member.split(":")
        while True:
            client, _ = listener.accept()
            with self._lock:
                if member in self._unreachable:
                    client.close()
                    continue
                server = socket.create_connection((host, int(port)))
                self._connections += [(member, client), (member, server)]
            for connection in client, server:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            delayed_streams: dict[bytes, Delay] = {}
            spawn(self._forward_requests, member, client, server, delayed_streams)
            spawn(forward_responses, server, client, delayed_streams, self._hung[member])

    def _forward_requests(
        self, member: str, client: socket.socket, server: socket.socket, delayed_streams: dict[bytes, Delay]
    ) -> None:
        with contextlib.suppress(OSError):
            pending = client.recv(PREFACE_BYTES, socket.MSG_WAITALL)
            awaits_message = False
            for header, payload in frames(client):
                pending += header + payload
                delay = self.delay
                if header[3] == DATA:
                    self.last_used = member
                # The deadline of a call starts with its headers, so they have to be delayed with the message.
                if header[3] in (HEADERS, DATA):
                    awaits_message = header[3] == HEADERS
                if delay and awaits_message:
                    continue
                if delay and delay.text in payload:
                    self.delay = None
                    delayed_streams[header[5:]] = delay
                    delay.request.put(payload)
                    delay.release.wait()
                server.sendall(pending)
                pending = b""
        shut_down(server)


def forward_responses(
    server: socket.socket, client: socket.socket, delayed_streams: dict[bytes, Delay], hung: threading.Event
) -> None:
    with contextlib.suppress(OSError):
        for header, payload in frames(server):
            if header[3] == DATA and (delay := delayed_streams.get(header[5:])):
                delay.response.put(payload)
                if delay.drops_response:
                    break
            if not hung.is_set():
                client.sendall(header + payload)
    shut_down(client)


def frames(connection: socket.socket) -> Iterator[tuple[bytes, bytes]]:
    """Yields the header and the payload of each HTTP/2 frame."""
    with connection.makefile("rb") as reader:
        while len(header := reader.read(FRAME_HEADER_BYTES)) == FRAME_HEADER_BYTES:
            yield header, reader.read(int.from_bytes(header[:3], "big"))


def shut_down(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()
