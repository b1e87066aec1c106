"""Servers under test, on free loopback ports with temporary directories."""

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from contextlib import closing
from http.client import HTTPConnection

from .grpc import CallFailed, Client

_assigned_ports: set[int] = set()
_ports_lock = threading.Lock()


class Cluster:
    """A cluster of one program, as a context manager that removes its files."""

    # The scheme of the client URLs.
    scheme = "http"

    def __init__(self, name, binary, members=1, flags=()):
        self.name, self.binary, self.flags = name, os.path.abspath(binary), list(flags)
        self.directory = tempfile.mkdtemp(prefix=f"compare-{name}-")
        ports = free_ports(2 * members)
        self.clients, self.peers = ports[:members], ports[members:]
        self.advertised_peers = self.peers
        self.processes = [None] * members

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.directory, ignore_errors=True)

    @property
    def endpoints(self):
        """The host:port of every member."""
        return [f"127.0.0.1:{port}" for port in self.clients]

    def followers_first(self) -> list[str]:
        """The endpoints with the leader last, so that a single client takes the same path in every cluster."""
        return sorted(self.endpoints, key=is_leader)

    @property
    def pids(self):
        """The processes of all members."""
        return [process.pid for process in self.processes if process]

    def program(self, member: int) -> list[str]:
        """The start of a member's command line."""
        return [self.binary]

    def start(self, wait=True, seconds=60.0):
        """Starts all members. With `wait` it returns once each responds to a linearizable read."""
        for number in range(len(self.clients)):
            self.start_member(number)
        if wait:
            for endpoint in self.endpoints:
                self.await_read(endpoint, seconds)

    def start_member(self, number: int) -> None:
        """Starts one member without waiting for it."""
        names = [f"m{member + 1}" for member in range(len(self.clients))]
        peers = [f"http://127.0.0.1:{port}" for port in self.advertised_peers]
        initial = ",".join(f"{name}={peer}" for name, peer in zip(names, peers))
        # Variables of the calling shell would otherwise configure both servers.
        clean = {k: v for k, v in os.environ.items() if not k.startswith(("ETCD_", "QUORATE_"))}
        name = names[number]
        client = f"{self.scheme}://127.0.0.1:{self.clients[number]}"
        command = [
            *self.program(number), "--name", name, "--data-dir", os.path.join(self.directory, name),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", f"http://127.0.0.1:{self.peers[number]}",
            "--initial-advertise-peer-urls", peers[number],
            "--initial-cluster", initial, *self.flags,
        ]
        with open(os.path.join(self.directory, f"{name}.log"), "ab") as log:
            self.processes[number] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=clean)

    def await_read(self, endpoint=None, seconds=60.0):
        """Waits for the first linearizable read that succeeds."""
        began = time.monotonic()
        while time.monotonic() < began + seconds:
            try:
                with Client(endpoint or self.endpoints[0], 1.0) as client:
                    return client.get()
            except CallFailed:
                # Poll less often during a long wait, which would otherwise take CPU from the server.
                time.sleep(max(0.002, (time.monotonic() - began) / 100))
            if any(process and process.poll() is not None for process in self.processes):
                break
        raise RuntimeError(f"{self.name} does not answer; its log ends with:\n{self.log_end()}")

    def log_end(self):
        """The last lines of the first member's log."""
        with open(os.path.join(self.directory, "m1.log"), encoding="utf-8") as log:
            return "".join(log.readlines()[-5:])

    def stop(self, kill=False):
        """Stops the members gracefully, or with SIGKILL if `kill` is set."""
        for process in filter(None, self.processes):
            if process.poll() is None:
                process.send_signal(signal.SIGKILL if kill else signal.SIGTERM)
        deadline = time.monotonic() + 15
        for number, process in enumerate(self.processes):
            if process is None:
                continue
            try:
                process.wait(max(0.1, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            self.processes[number] = None

    def cpu_seconds(self):
        """The user and system CPU time of all members so far."""
        return sum(process_cpu_seconds(pid) for pid in self.pids)

    def rss_mib(self, kind="VmRSS"):
        """The resident memory of all members. `kind` is a line of /proc/PID/status."""
        return sum(_proc_number(pid, "status", kind) for pid in self.pids) / 1024

    def io_bytes(self, kind: str) -> int:
        """The bytes that all members have read or written so far. `kind` is a line of /proc/PID/io."""
        return sum(_proc_number(pid, "io", kind) for pid in self.pids)

    def disk_mib(self):
        """The disk space allocated below the data directories, without text logs."""
        total = 0
        for folder, _, files in os.walk(self.directory):
            if folder == self.directory:
                continue
            for file in files:
                try:
                    total += os.lstat(os.path.join(folder, file)).st_blocks * 512
                except FileNotFoundError:
                    pass  # Removed since it was listed.
        return total / (1 << 20)

    def compact(self, physical=True):
        """Compacts at the current revision and returns the duration in seconds."""
        with Client(self.endpoints[0], 10.0) as client:
            _, revision = client.get()
            began = time.monotonic()
            client.compact(revision, physical)
            return time.monotonic() - began


def metric(endpoint: str, name: str) -> float:
    """The value of a member's metric that has no labels."""
    with closing(HTTPConnection(endpoint, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        for line in connection.getresponse().read().decode().splitlines():
            if line.startswith(name + " "):
                return float(line.split()[1])
    raise CallFailed(f"{endpoint} does not report {name}")


def is_leader(endpoint: str) -> bool:
    """Whether the member considers itself the leader."""
    return metric(endpoint, "etcd_server_is_leader") == 1


def process_cpu_seconds(pid: int) -> float:
    """The user and system CPU time of a running process so far."""
    # The clock that clock_getcpuclockid(3) returns. /proc counts in steps of 10 ms, too coarse for short runs.
    return time.clock_gettime(~pid << 3 | 2)


def _proc_number(pid: int, file: str, kind: str) -> int:
    with open(f"/proc/{pid}/{file}", encoding="utf-8") as lines:
        for line in lines:
            if line.startswith(kind + ":"):
                return int(line.split()[1])
    return 0


def steal_and_total_ticks():
    """The steal time of this machine, and its total CPU time."""
    with open("/proc/stat", encoding="utf-8") as stat:
        ticks = [int(number) for number in stat.readline().split()[1:9]]
    return ticks[7], sum(ticks)


def free_ports(count: int) -> list[int]:
    """Finds free ports. No port is returned twice, because its server may not have bound it yet."""
    ports: list[int] = []
    for _ in range(1000 * count):
        with _ports_lock, socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port = probe.getsockname()[1]
            if port not in _assigned_ports:
                _assigned_ports.add(port)
                ports.append(port)
        if len(ports) == count:
            return ports
    raise RuntimeError("there are no free ports")
