"""Measures the Redis, ZooKeeper and DynamoDB APIs of one member, compared with Redis and ZooKeeper themselves."""

import os
import random
import selectors
import socket
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import islice

from . import table
from .generators import Generator, Loop, Result, redis_benchmark, zookeeper_client
from .protocols import Api, DynamoDb, Redis, ZooKeeper
from .server import Cluster, free_ports

COLUMNS = ["request, clients", "op/s", "CPU µs/op", "p50 ms", "p99 ms", "RSS MiB"]
TIMEOUT_SECONDS = 60
# The number of requests that each connection has in flight while the entries are created.
FILL_DEPTH = 32


@dataclass
class Server:
    """A server under test."""

    process: Cluster
    port: int


@dataclass
class Connection:
    """The state of a client's connection."""

    in_flight: int = 0
    unparsed: bytes = b""


class Original(Cluster):
    """Redis or ZooKeeper as a single server, which flushes each write before it responds."""

    # A request, and a part of the response once the server is ready.
    PROBE: tuple[bytes, bytes]

    def command(self, port: int) -> list[str]:
        """The command line of a server on `port`."""
        raise NotImplementedError

    def start(self, wait: bool = True, seconds: float = TIMEOUT_SECONDS) -> None:
        """Starts the server. With `wait` it returns once the server responds."""
        port, (request, expected) = self.clients[0], self.PROBE
        with open(os.path.join(self.directory, "m1.log"), "ab") as log:
            self.processes[0] = subprocess.Popen(self.command(port), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + seconds
        while wait and expected not in _ask(port, request):
            if time.monotonic() > deadline:
                raise RuntimeError(f"{self.name} does not answer; its log ends with:\n{self.log_end()}")
            time.sleep(0.1)


class RedisServer(Original):
    """The program redis-server."""

    PROBE = b"PING\r\n", b"PONG"

    def __init__(self, program: str) -> None:
        super().__init__("Redis", program)

    def command(self, port: int) -> list[str]:
        return [self.binary, "--bind", "127.0.0.1", "--port", str(port), "--dir", self.directory, "--save", "",
                "--appendonly", "yes", "--appendfsync", "always"]


class ZooKeeperServer(Original):
    """ZooKeeper from a Java class path, with the default heap of its start script."""

    PROBE = b"srvr", b"Zookeeper version"

    def __init__(self, class_path: str) -> None:
        super().__init__("ZooKeeper", "java")
        self.class_path = class_path

    def command(self, port: int) -> list[str]:
        settings = os.path.join(self.directory, "zoo.cfg")
        with open(settings, "w", encoding="utf-8") as file:
            file.write(f"dataDir={self.directory}/data\nclientPortAddress=127.0.0.1\nclientPort={port}\n"
                       "maxClientCnxns=0\nadmin.enableServer=false\n")
        return ["java", "-Xmx1000m", "-cp", self.class_path, "org.apache.zookeeper.server.ZooKeeperServerMain", settings]


def _ask(port: int, request: bytes) -> bytes:
    try:
        with socket.create_connection(("127.0.0.1", port), 1) as connection:
            connection.sendall(request)
            return connection.recv(4096)
    except OSError:
        return b""


def measure(options: Namespace) -> Iterator[list[str]]:
    """Yields the rows of the table. Redis and ZooKeeper are measured only if the options name their programs."""
    loads = [(True, 1), (True, options.clients), (False, options.clients)]
    if options.redis:
        yield from _measure(options, Redis(), RedisServer(options.redis), redis_benchmark(options), loads)
    if options.zookeeper:
        yield from _measure(options, ZooKeeper(), ZooKeeperServer(options.zookeeper), zookeeper_client(options), loads)
    yield from _measure(options, DynamoDb(), None, nullcontext(partial(_run_dynamodb, options)), loads[1:])


def _measure(options: Namespace, api: Api, original: Original | None, generator: AbstractContextManager[Generator],
             loads: list[tuple[bool, int]]) -> Iterator[list[str]]:
    """Yields a row for each of `loads`, which says whether to write, and with how many clients."""
    with ExitStack() as stack:
        servers = [Server(stack.enter_context(original), original.clients[0])] if original else []
        [port] = free_ports(1)
        flags = [f"--quorate-{api.NAME.lower()}-urls={api.SCHEME}://127.0.0.1:{port}", *options.flag]
        servers.insert(0, Server(stack.enter_context(Cluster("Quorate", options.quorate, 1, flags)), port))
        generate = stack.enter_context(generator)
        for server in servers:
            _send(server.port, api, iter(api.setup()), 1, 1)
            creations = (api.create(number, _value(options)) for number in range(options.keys))
            _send(server.port, api, creations, options.clients, FILL_DEPTH)
        for writes, clients in loads:
            label = f"{api.NAME} {'write' if writes else 'read'}, {clients}"
            yield [label, *_compare(options, servers, generate, writes, clients)]


def _compare(options: Namespace, servers: list[Server], generate: Generator, writes: bool, clients: int) -> list[str]:
    """Runs one load on the servers in turn, and formats the medians."""
    runs: dict[int, list[list[float | None]]] = {server.port: [] for server in servers}
    for server in servers:
        generate(Loop(server.port, writes, clients), options.warmup)
    for pair in range(options.pairs):
        for server in servers if pair % 2 == 0 else reversed(servers):
            before = server.process.cpu_seconds()
            result = generate(Loop(server.port, writes, clients), options.seconds)
            time.sleep(options.settle)
            cpu_us = (server.process.cpu_seconds() - before) * 1e6 / result.requests
            runs[server.port].append([result.per_second, cpu_us, result.p50_ms, result.p99_ms, server.process.rss_mib()])
    medians = [[None if None in column else statistics.median(column) for column in zip(*rows)] for rows in runs.values()]
    return list(map(table.pair if len(servers) > 1 else table.cell, *medians))


def _value(options: Namespace) -> bytes:
    return random.randbytes(options.value_bytes // 2).hex().encode()


def _run_dynamodb(options: Namespace, loop: Loop, seconds: float) -> Result:
    api = DynamoDb()
    result = Result(requests=0)
    deadline = time.monotonic() + seconds

    def requests() -> Iterator[bytes]:
        while time.monotonic() < deadline:
            result.requests += 1
            number = random.randrange(options.keys)
            yield api.create(number, _value(options)) if loop.writes else api.read(number)

    _send(loop.port, api, requests(), loop.clients, 1)
    return result


def _send(port: int, api: Api, requests: Iterator[bytes], clients: int, depth: int) -> None:
    """Sends all requests in a closed loop, on `clients` connections that each have up to `depth` in flight."""
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())

        def refill(client: socket.socket, connection: Connection, batch: list[bytes]) -> None:
            if batch:
                connection.in_flight += len(batch)
                client.sendall(b"".join(batch))
            elif not connection.in_flight:
                selector.unregister(client)

        for _ in range(clients):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection = Connection()
            selector.register(client, selectors.EVENT_READ, (client, connection))
            refill(client, connection, api.handshake() or list(islice(requests, depth)))
        while selector.get_map():
            ready = selector.select(TIMEOUT_SECONDS)
            if not ready:
                raise RuntimeError(f"the server has not responded for {TIMEOUT_SECONDS} s")
            for key, _ in ready:
                client, connection = key.data
                _receive(client, connection, api)
                refill(client, connection, list(islice(requests, depth - connection.in_flight)))


def _receive(client: socket.socket, connection: Connection, api: Api) -> None:
    received = client.recv(1 << 16)
    if not received:
        raise RuntimeError("the server has closed a connection")
    data, start = connection.unparsed + received, 0
    while (end := api.response_end(data, start)) is not None:
        connection.in_flight -= 1
        start = end
    connection.unparsed = data[start:]
