"""Measures a store under the load of Kubernetes' API servers, then its restart, a list and a joining member.

The load is that of `quoratectl bench kubernetes`, which fails if a request fails or an event is lost. The list reads
up to 100,000 pods that are not in the value cache. With five million pods, this run needs 40 GiB in $TMPDIR:

    benches/compare.py kubernetes --only A --pairs 1 --pods 5000000 --values random --seconds 180 \\
        --lease-rate 3000 --compact-every 60
"""

import json
import os
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from contextlib import contextmanager

from .grpc import Client
from .operate import join
from .server import Cluster

# A label of the table, and its value.
Figure = tuple[str, float]

NODES = 5_000
PREFIX = "/registry/pods/"
# The list reads about 600 MiB, in pages of the size that kube-apiserver uses.
LISTED_PODS_MAX, PAGE_PODS = 100_000, 10_000
JOIN_VALUE_BYTES = 6 * 1024
SAMPLE_SECONDS = 0.25


def measure(options: Namespace, cluster: Cluster, seed: int) -> Iterator[Figure]:
    """Runs all phases on an empty cluster."""
    yield from _create_and_update(options, cluster, seed)
    cluster.stop(kill=True)
    began = time.monotonic()
    cluster.start(seconds=600)
    yield "start after `kill -9`, s", time.monotonic() - began
    yield from _list(cluster, min(options.pods, LISTED_PODS_MAX))
    if options.join_mib:
        yield "`cp -r` of a member's files with a flush, s", _copy_seconds(cluster)
        yield from _join(options, cluster)


@contextmanager
def _bench(options: Namespace, cluster: Cluster, workload: str,
           flags: dict[str, object]) -> Iterator[subprocess.Popen[str]]:
    """Runs `quoratectl bench` in the background, at most until the end of the block."""
    command = [options.ctl, "--endpoints", ",".join(cluster.endpoints), "--command-timeout=60s", "-w", "json",
               "bench", workload, "--keep", *(f"--{name}={value}" for name, value in flags.items())]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def _revision(cluster: Cluster) -> int:
    with Client(cluster.endpoints[0], 60) as client:
        return client.get()[1]


def _create_and_update(options: Namespace, cluster: Cluster, seed: int) -> Iterator[Figure]:
    flags = {"pods": options.pods, "nodes": NODES, "values": options.values, "pod-rate": options.pod_rate,
             "lease-rate": options.lease_rate, "duration": f"{options.seconds}s", "list-interval": "0s",
             "compact-interval": f"{options.compact_every}s", "key-prefix": PREFIX, "seed": seed}
    with _bench(options, cluster, "kubernetes", flags) as load:
        while load.poll() is None and _revision(cluster) <= options.pods + NODES:
            time.sleep(SAMPLE_SECONDS)
        cpu, written = cluster.cpu_seconds(), cluster.io_bytes("write_bytes")
        yield "creating a pod, CPU µs", cpu * 1e6 / options.pods
        memory = 0.0
        while load.poll() is None:
            memory = max(memory, cluster.rss_mib("RssAnon"))
            time.sleep(SAMPLE_SECONDS)
        output, _ = load.communicate()
    if load.returncode != 0:
        raise RuntimeError(f"the load on {cluster.name} failed: {output}\n{cluster.log_end()}")
    report = json.loads(output)
    yield "updates a second", report["updates_per_second"]
    yield "update, CPU µs", (cluster.cpu_seconds() - cpu) * 1e6 / report["updates"]
    yield "update, KiB written to disk", (cluster.io_bytes("write_bytes") - written) / 1024 / report["updates"]
    for name in ("p50", "p99", "max"):
        yield f"update of a pod, {name} ms", report["pod_updates"][f"{name}_us"] / 1e3
    yield "delay of events, p99 ms", report["events"]["p99_us"] / 1e3
    yield "peak anonymous memory, MiB", memory
    yield "disk, MiB", cluster.disk_mib()


def _list(cluster: Cluster, pods: int) -> Iterator[Figure]:
    """Lists the first `pods` pods. After a restart, they are not in the value cache."""
    cpu, read = cluster.cpu_seconds(), cluster.io_bytes("rchar")
    for first in range(0, pods, PAGE_PODS):
        end = min(first + PAGE_PODS, pods)
        with Client(cluster.endpoints[0], 60) as client:
            count = client.range(f"{PREFIX}{first:09}".encode(), f"{PREFIX}{end:09}".encode())
        if count != end - first:
            raise RuntimeError(f"{cluster.name} lists {count} of {end - first} pods")
    yield "list, CPU µs a pod", (cluster.cpu_seconds() - cpu) * 1e6 / pods
    yield "list, KiB of read calls a pod", (cluster.io_bytes("rchar") - read) / 1024 / pods


def _copy_seconds(cluster: Cluster) -> float:
    with tempfile.TemporaryDirectory(prefix="compare-copy-") as copy:
        began = time.monotonic()
        # Ignore the exit code, because the member may delete a file meanwhile.
        subprocess.run(["cp", "-r", "--reflink=never", os.path.join(cluster.directory, "m1"), copy], check=False)
        os.sync()
        return time.monotonic() - began


def _join(options: Namespace, cluster: Cluster) -> Iterator[Figure]:
    flags = {"clients": 64, "conns": 3, "val-size": JOIN_VALUE_BYTES, "duration": "1h",
             "rate": (options.join_mib << 20) // JOIN_VALUE_BYTES}
    with _bench(options, cluster, "put", flags):
        began, revision = time.monotonic(), _revision(cluster)
        with join(options, cluster):
            seconds = time.monotonic() - began
            yield "a member joins, s", seconds
            yield "writes meanwhile, MiB/s", (_revision(cluster) - revision) * JOIN_VALUE_BYTES / (1 << 20) / seconds
