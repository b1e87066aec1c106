"""A load generator for moderate rates that records when each request began and ended.

`quoratectl bench` reports only totals, and sends neither Lock calls nor Redis scripts. Here each request in flight has
its own connection, as with independent clients. Connections are reused, and requests are never retried.
"""

import functools
import itertools
import math
import sched
import selectors
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Self

from . import grpc
from .grpc import CallFailed, field

# Longer than the servers' own timeout of 7 s.
TIMEOUT_SECONDS = 15
# Further requests count as failed.
IN_FLIGHT_MAX = 2000
KEYS, LEASES = 100, 2000
VALUE = b"v" * 256
IF_OWNER = b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(%b) else return 0 end"
SCRIPTS = {"redis-extend": IF_OWNER % b"'pexpire', KEYS[1], 3600000", "redis-release": IF_OWNER % b"'del', KEYS[1]"}
WORKLOADS = ["put", "get", "lock", "keep-alive", "keep-alive-hot", *SCRIPTS]

# Aborts the traffic on all threads.
interrupted = threading.Event()


@dataclass
class Sample:
    """A finished request, with times on the monotonic clock."""

    began: float
    ended: float
    ok: bool

    @property
    def latency_ms(self) -> float:
        """Infinite for a failed request, so that fast errors cannot improve a percentile."""
        return (self.ended - self.began) * 1000 if self.ok else math.inf


class Connection:
    """A connection for one request at a time."""

    def __init__(self, endpoint: str, connected: socket.socket) -> None:
        self.endpoint, self.socket = endpoint, connected
        self.socket.setblocking(False)
        self.buffer = b""
        self.draining = False

    def send(self, request: bytes) -> None:
        """Sends a request, which must fit into the socket's buffer."""
        self.socket.sendall(request)

    def receive(self) -> bool:
        """Reads the available data, and returns whether the response is complete. Raises an exception on failure."""
        data = self.socket.recv(1 << 16)
        if not data:
            raise CallFailed("the connection was closed")
        self.buffer += data
        return self._parse()

    def _parse(self) -> bool:
        raise NotImplementedError


class RedisConnection(Connection):
    """Sends commands that return OK or 1."""

    def __init__(self, endpoint: str) -> None:
        host, port = endpoint.split(":")
        super().__init__(endpoint, socket.create_connection((host, int(port)), 1))

    def _parse(self) -> bool:
        if not self.buffer.endswith(b"\r\n"):
            return False
        reply, self.buffer = self.buffer, b""
        if reply not in (b"+OK\r\n", b":1\r\n"):
            raise CallFailed(f"a Redis command got {reply!r}")
        return True


class GrpcConnection(Connection):
    """Calls one method. Keep-alives stay on one stream, as in etcd's client."""

    def __init__(self, path: str, endpoint: str) -> None:
        super().__init__(endpoint, grpc.Client(endpoint).socket)
        self.headers = grpc.headers(path, endpoint)
        self.unary = not path.endswith("KeepAlive")
        self.stream, self.response = -1, b""

    def send(self, request: bytes) -> None:
        head = self.response = b""
        if self.unary or self.stream < 0:
            self.stream += 2
            head = grpc.frame(grpc.HEADERS, grpc.END_HEADERS, self.stream, self.headers)
        body = len(request).to_bytes(5, "big") + request
        super().send(head + grpc.frame(grpc.DATA, grpc.END_STREAM if self.unary else 0, self.stream, body))

    def _parse(self) -> bool:
        complete = False
        while len(self.buffer) >= (end := 9 + int.from_bytes(self.buffer[:3], "big")):
            frame, self.buffer = self.buffer[:end], self.buffer[end:]
            kind, flags, stream, payload = frame[3], frame[4], int.from_bytes(frame[5:9], "big"), frame[9:]
            if kind in (grpc.SETTINGS, grpc.PING) and not flags & grpc.ACK:
                super().send(grpc.frame(kind, grpc.ACK, 0, payload if kind == grpc.PING else b""))
            elif kind == grpc.GOAWAY:
                self.draining = True
            elif stream == self.stream and kind == grpc.DATA:
                self.response += payload
                complete = not self.unary and len(self.response) == 5 + int.from_bytes(self.response[1:5], "big")
            elif stream == self.stream and (kind == grpc.RST_STREAM or flags & grpc.END_STREAM):
                if not (self.unary and self.response):
                    raise CallFailed("the server refused the call")
                complete = True
        return complete


class Traffic:
    """Sends requests to its endpoints in turn. As a context manager, it closes its connections."""

    def __init__(self, endpoints: list[str], connect: Callable[[str], Connection], requests: Iterable[bytes]) -> None:
        self.connect, self.requests = connect, zip(itertools.cycle(endpoints), requests)
        self.selector = selectors.DefaultSelector()
        self.idle: dict[str, list[Connection]] = {endpoint: [] for endpoint in endpoints}
        # When each request was sent, oldest first.
        self.in_flight: dict[Connection, float] = {}
        self.actions = sched.scheduler()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for key in self.selector.get_map().values():
            key.data.socket.close()
        self.selector.close()

    def schedule(self, seconds: float, action: Callable[[], None]) -> None:
        """Makes `run` call `action` after a delay."""
        self.actions.enter(seconds, 0, action)

    def run(self, rate: float, seconds: float) -> Iterator[Sample]:
        """Yields requests as they finish, including those still in flight after `seconds`.

        Rate 0 means one client in a closed loop. The run ends early if the requests are exhausted.
        """
        due = time.monotonic()
        end = due + seconds
        while (now := time.monotonic()) < end or self.in_flight:
            if interrupted.is_set():
                raise RuntimeError("interrupted")
            if now < end and (now >= due if rate else not self.in_flight):
                if request := next(self.requests, None):
                    yield from self._send(*request)
                    due += 1 / rate if rate else 0
                else:
                    end = now
            timeout = 0.1 if self.in_flight else 0.0
            if rate and now < end:
                timeout = due - time.monotonic()
            yield from self._receive(min(timeout, self.actions.run(blocking=False) or math.inf))

    def _send(self, endpoint: str, request: bytes) -> Iterator[Sample]:
        began, connection = time.monotonic(), None
        try:
            if len(self.in_flight) >= IN_FLIGHT_MAX:
                raise CallFailed("too many requests are in flight")
            if self.idle[endpoint]:
                connection = self.idle[endpoint].pop()
            else:
                connection = self.connect(endpoint)
                self.selector.register(connection.socket, selectors.EVENT_READ, connection)
            connection.send(request)
            self.in_flight[connection] = began
        except (OSError, CallFailed):
            if connection:
                yield from self._close(connection)
            yield Sample(began, time.monotonic(), False)

    def _receive(self, timeout: float) -> Iterator[Sample]:
        for key, _ in self.selector.select(timeout):
            connection = key.data
            try:
                if connection.receive() and connection in self.in_flight:
                    self.idle[connection.endpoint].append(connection)
                    yield Sample(self.in_flight.pop(connection), time.monotonic(), True)
                if connection.draining and connection not in self.in_flight:
                    yield from self._close(connection)
            except (OSError, CallFailed):
                yield from self._close(connection)
        while self.in_flight:
            oldest, began = next(iter(self.in_flight.items()))
            if time.monotonic() < began + TIMEOUT_SECONDS:
                break
            yield from self._close(oldest)

    def _close(self, connection: Connection) -> Iterator[Sample]:
        self.selector.unregister(connection.socket)
        connection.socket.close()
        if connection in self.in_flight:
            yield Sample(self.in_flight.pop(connection), time.monotonic(), False)
        elif connection in self.idle[connection.endpoint]:
            self.idle[connection.endpoint].remove(connection)


def puts(endpoints: list[str], count: int | None = None) -> Traffic:
    """Overwrites the keys in turn, endlessly by default."""
    requests = itertools.cycle(field(1, b"%08d" % key) + field(2, VALUE) for key in range(KEYS))
    return _calls(endpoints, "/etcdserverpb.KV/Put", itertools.islice(requests, count))


def create_keys_and_leases(endpoint: str) -> None:
    """Prepares a new cluster for the workloads."""
    grants = (field(1, 86_400) + field(2, lease + 1) for lease in range(LEASES))
    _prepare(_calls([endpoint], "/etcdserverpb.Lease/LeaseGrant", grants))
    _prepare(puts([endpoint], KEYS))


def workload(name: str, endpoint: str, count: int) -> Traffic:
    """Prepares `count` requests of one of WORKLOADS."""
    numbers = range(count)
    if name == "put":
        return puts([endpoint], count)
    if name == "get":
        return _calls([endpoint], "/etcdserverpb.KV/Range", (field(1, b"%08d" % (n % KEYS)) for n in numbers))
    if name == "lock":
        locks = (field(1, b"lock/%d" % time.monotonic_ns()) + field(2, n % LEASES + 1) for n in numbers)
        return _calls([endpoint], "/v3lockpb.Lock/Lock", locks)
    if name == "keep-alive-hot":
        return _calls([endpoint], "/etcdserverpb.Lease/LeaseKeepAlive", itertools.repeat(field(1, 1), count))
    if name == "keep-alive":
        # Lets the renewals of the previous run age, or Quorate would respond from memory.
        time.sleep(1)
        return _calls([endpoint], "/etcdserverpb.Lease/LeaseKeepAlive", (field(1, n % LEASES + 1) for n in numbers))
    pairs = [word for n in numbers for word in (b"%d" % n, b"owner")]
    batches = (_command(b"MSET", *pairs[start:start + 1000]) for start in range(0, len(pairs), 1000))
    _prepare(Traffic([endpoint], RedisConnection, batches))
    scripts = (_command(b"EVAL", SCRIPTS[name], b"1", b"%d" % n, b"owner") for n in numbers)
    return Traffic([endpoint], RedisConnection, scripts)


def _calls(endpoints: list[str], path: str, requests: Iterable[bytes]) -> Traffic:
    return Traffic(endpoints, functools.partial(GrpcConnection, path), requests)


def _command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def _prepare(traffic: Traffic) -> None:
    with traffic:
        if not all(sample.ok for sample in traffic.run(1000, math.inf)):
            raise RuntimeError("a request failed while the workload was being prepared")
