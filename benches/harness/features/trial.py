"""What a feature is, and how one run of it is timed and checked."""

import reprlib
import resource
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from ..server import Cluster, process_cpu_seconds

TIMEOUT_SECONDS = 120
VALUE_BYTES = 100
# A feature that handles one entry is timed over this many requests in a row.
REQUESTS = 50
# A large value has this many bytes for each entry of the size, which keeps it within DynamoDB's limit of 400 KB.
LARGE_VALUE_FACTOR = 16

# A process is idle once it has used less than a tenth of a core for this long.
IDLE_SECONDS = 0.004
IDLE_POLLS_MAX = 100


class Peer(Enum):
    """What Quorate is compared with."""

    ETCD = "etcd"
    # etcd with its own programs, etcdctl and etcdutl.
    ETCDCTL = "etcdctl"
    REDIS = "Redis"
    ZOOKEEPER = "ZooKeeper"


@dataclass(frozen=True)
class Timing:
    """The cost of one run, in milliseconds."""

    wall: float
    server_cpu: float
    # The CPU time of a program such as quoratectl; 0 if the harness itself is the client.
    program_cpu: float
    harness_cpu: float


@dataclass
class Site:
    """A running server with `size` entries."""

    cluster: Cluster
    size: int
    is_peer: bool
    # The ports of the APIs other than etcd's, by their names.
    ports: dict[str, int]
    options: Namespace

    @property
    def endpoint(self) -> str:
        """The host:port of etcd's API."""
        return self.cluster.endpoints[0]


@dataclass
class Trial:
    """One run of a feature on one server."""

    site: Site
    # A name that no other trial on this server has, for the entries that it writes.
    name: str
    # An empty directory, which is deleted afterwards.
    directory: Path
    timing: Timing | None = None

    @property
    def size(self) -> int:
        """The number of entries that the feature handles, or among which it finds one."""
        return self.site.size

    def sample(self) -> list[int]:
        """The numbers of REQUESTS entries, spread evenly."""
        return [request * self.size // REQUESTS for request in range(REQUESTS)]

    def large_value(self) -> bytes:
        """A value whose length grows with the size."""
        return b"".join(b"%0*d" % (LARGE_VALUE_FACTOR, number) for number in range(self.size))

    @contextmanager
    def timed(self, program_pid: int | None = None) -> Iterator[None]:
        """Times the block. CPU time includes the work that the server defers until right afterwards.

        Programs count if they exit within the block. Name one that keeps running with `program_pid`.
        """
        assert self.timing is None, "a trial is timed once"

        def program_seconds() -> float:
            usage = resource.getrusage(resource.RUSAGE_CHILDREN)
            return usage.ru_utime + usage.ru_stime + (_when_idle(program_pid) if program_pid else 0)

        [server_pid] = self.site.cluster.pids
        program = program_seconds()
        server = _when_idle(server_pid)
        harness = time.process_time()
        began = time.monotonic()
        yield
        wall = time.monotonic() - began
        harness = time.process_time() - harness
        server = _when_idle(server_pid) - server
        self.timing = Timing(wall * 1000, server * 1000, (program_seconds() - program) * 1000, harness * 1000)


@dataclass(frozen=True)
class Feature:
    """A row of the table. `run` prepares its input, times the operation, and then checks the result."""

    label: str
    run: Callable[[Trial], None]
    peer: Peer | None


@dataclass
class Interface:
    """Features that share their servers. They run in order, so those that depend on the store's size come first."""

    name: str
    fill: Callable[[Site], None]
    # The APIs that Quorate has to enable.
    apis: tuple[str, ...] = ()
    features: list[Feature] = field(default_factory=list)

    def feature(self, label: str, peer: Peer | None = None) -> Callable[[Callable[[Trial], None]], None]:
        """A decorator that adds a feature. In `label`, N stands for the size."""
        return lambda run: self.features.append(Feature(f"{self.name}: {label}", run, peer))


def value(number: int, edition: int = 0) -> bytes:
    """The value of an entry, which differs between editions."""
    return (b"value-%d-%d-" % (edition, number)).ljust(VALUE_BYTES, b"x")


def expect(found: object, wanted: object) -> None:
    """Fails unless an operation had the wanted result."""
    if found != wanted:
        raise RuntimeError(f"got {reprlib.repr(found)}, want {reprlib.repr(wanted)}")


def wait_until(is_done: Callable[[], bool]) -> None:
    """Polls until `is_done`, for at most TIMEOUT_SECONDS."""
    began = time.monotonic()
    while not is_done():
        waited = time.monotonic() - began
        if waited > TIMEOUT_SECONDS:
            raise RuntimeError(f"no result after {TIMEOUT_SECONDS} s")
        time.sleep(max(0.001, waited / 50))


def _when_idle(pid: int) -> float:
    """Waits briefly for a process to become idle, and returns its CPU time."""
    used = process_cpu_seconds(pid)
    for _ in range(IDLE_POLLS_MAX):
        time.sleep(IDLE_SECONDS)
        before = used
        used = process_cpu_seconds(pid)
        if used - before < IDLE_SECONDS / 10:
            break
    return used
