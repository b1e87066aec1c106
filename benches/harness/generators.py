"""The load generators for Redis and ZooKeeper: redis-benchmark, and ZooKeeper's own client."""

import csv
import functools
import subprocess
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

PROBE_REQUESTS = 2000
# redis-benchmark runs for a number of requests. It gets this many more than the last rate suggests.
MARGIN = 1.25


@dataclass(frozen=True)
class Loop:
    """Clients that each have one request in flight."""

    port: int
    writes: bool
    clients: int


@dataclass
class Result:
    """The result of a run. A generator that is slower than the servers reports only the number of requests."""

    requests: float
    per_second: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None


# Runs a loop for at least the given seconds.
Generator = Callable[[Loop, float], Result]


@contextmanager
def redis_benchmark(options: Namespace) -> Iterator[Generator]:
    """SET and GET by the redis-benchmark that is installed beside the server."""
    yield functools.partial(_run_redis_benchmark, options, {})


def _run_redis_benchmark(options: Namespace, rates: dict[Loop, float], loop: Loop, seconds: float) -> Result:
    program = Path(options.redis).resolve().with_name("redis-benchmark")
    total = 0
    while True:
        requests = round(rates[loop] * seconds * MARGIN) if loop in rates else PROBE_REQUESTS
        command = [program, "-p", loop.port, "-t", "set" if loop.writes else "get", "-c", loop.clients, "-n", requests,
                   "-r", options.keys, "-d", options.value_bytes, "--csv"]
        output = subprocess.check_output(list(map(str, command)), text=True, timeout=60 + 10 * seconds)
        [row] = csv.DictReader(output.splitlines())
        rates[loop] = float(row["rps"])
        # A run that was too short is repeated, but its requests have cost the server CPU time, too.
        total += requests
        if requests >= rates[loop] * seconds:
            return Result(total, rates[loop], float(row["p50_latency_ms"]), float(row["p99_latency_ms"]))


@contextmanager
def zookeeper_client(options: Namespace) -> Iterator[Generator]:
    """setData and getData by ZooKeeperLoad.java."""
    source = Path(__file__).with_name("ZooKeeperLoad.java")
    command = ["java", "-cp", options.zookeeper, str(source), str(options.keys), str(options.value_bytes)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as java:
        def run(loop: Loop, seconds: float) -> Result:
            assert java.stdin and java.stdout
            print(loop.port, "write" if loop.writes else "read", loop.clients, seconds, file=java.stdin, flush=True)
            figures = java.stdout.readline().split()
            if not figures:
                raise RuntimeError("ZooKeeper's client has failed")
            return Result(*map(float, figures))

        yield run
