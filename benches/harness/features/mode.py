"""Starts the servers for each interface and size, runs the features on them in turn, and makes the table."""

import re
import statistics
import sys
import tempfile
from argparse import Namespace
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Protocol

from .. import table
from ..apis import RedisServer, ZooKeeperServer
from ..grpc import CallFailed
from ..protocols import DynamoDb, Redis, ZooKeeper
from ..server import Cluster, free_ports
from . import commands, console, dynamodb, etcd_grpc, gateway, redis, zookeeper
from .trial import VALUE_BYTES, Feature, Interface, Peer, Site, Timing, Trial

INTERFACES = [etcd_grpc.GRPC, gateway.GATEWAY, redis.REDIS, zookeeper.ZOOKEEPER, dynamodb.DYNAMODB,
              commands.KEYS, commands.BACKUPS, console.CONSOLE]
SCHEMES = {api.NAME: api.SCHEME for api in (Redis(), ZooKeeper(), DynamoDb())}
GROWTH = 10
# The table is too long for the manual.
PAGE = Path(table.REPOSITORY, "benches", "features.md")


class Bench(Protocol):
    """What the mode needs from compare.py."""

    options: Namespace

    def check_time(self) -> None: ...

    def caption(self, text: str) -> str: ...


@dataclass
class Runs:
    """The timings of a feature at one size."""

    ours: list[Timing] = field(default_factory=list)
    theirs: list[Timing] = field(default_factory=list)


def features(bench: Bench) -> None:
    """Times each feature through each interface, on a small and a large input and on ten times each.

    --rows selects the features whose labels match a regular expression. etcdctl and etcdutl must be beside etcd. Redis
    and ZooKeeper are compared only if their options are given. The mode fails if an operation has a wrong result.
    The largest size takes most of the time, so it has its own --largest-pairs.
    """
    options = bench.options
    if "A" not in options.only:
        raise RuntimeError("features needs Quorate")
    sizes = sorted({options.small, options.small * GROWTH, options.large, options.large * GROWTH})
    results: dict[Feature, dict[int, Runs]] = defaultdict(dict)
    for interface in INTERFACES:
        selected = [feature for feature in interface.features if re.search(options.rows, feature.label)]
        for size in sizes if selected else []:
            print(f"{interface.name}, N = {size}", file=sys.stderr, flush=True)
            for feature, runs in _measure(bench, interface, selected, size).items():
                results[feature][size] = runs
    if not results:
        raise RuntimeError(f"no feature matches --rows {options.rows}")
    columns = ["feature", "peer", *(f"CPU ms, N = {size}" for size in sizes), "growth", "of it in the program, ms",
               f"wall ms, N = {sizes[0]}", f"wall ms, N = {sizes[-1]}"]
    rows = [_row(feature, runs, options.large) for feature, runs in results.items()]
    runs_text = table.medians(options.pairs)
    if options.largest_pairs != options.pairs:
        runs_text += f", but {table.medians(options.largest_pairs)} at N = {sizes[-1]}"
    caption = bench.caption(
        f"One member, values of {VALUE_BYTES} bytes. CPU is that of the server and of a program such as quoratectl; its "
        f"growth is from N = {options.large} to {sizes[-1]}; {runs_text}")
    data = {feature.label: {size: asdict(cell) for size, cell in runs.items()} for feature, runs in results.items()}
    table.publish("features", caption, table.markdown(columns, rows), {"features": data}, options, PAGE)


def _measure(bench: Bench, interface: Interface, selected: list[Feature], size: int) -> dict[Feature, Runs]:
    """Runs the selected features of one interface on new servers. A different server goes first in each pair."""
    options = bench.options
    pairs = options.largest_pairs if size == options.large * GROWTH else options.pairs
    results = {feature: Runs() for feature in selected}
    with ExitStack() as stack:
        ours = _start_quorate(stack, options, interface, size)
        peers = [feature.peer for feature in selected if feature.peer]
        theirs = _start_peer(stack, options, peers[0], size) if peers else None
        for site in filter(None, [ours, theirs]):
            interface.fill(site)
        for number, (feature, runs) in enumerate(results.items()):
            turns = [(ours, runs.ours)]
            if theirs and feature.peer:
                turns.append((theirs, runs.theirs))
            for pair in range(pairs):
                bench.check_time()
                for site, timings in reversed(turns) if pair % 2 else turns:
                    timings.append(_run(feature, site, f"trial-{number}-{pair}"))
    return results


def _start_quorate(stack: ExitStack, options: Namespace, interface: Interface, size: int) -> Site:
    ports = {api: free_ports(1)[0] for api in interface.apis}
    flags = [f"--quorate-{api.lower()}-urls={SCHEMES[api]}://127.0.0.1:{port}" for api, port in ports.items()]
    cluster = stack.enter_context(Cluster("Quorate", options.quorate, 1, flags + options.flag))
    return Site(cluster, size, False, ports, options)


def _start_peer(stack: ExitStack, options: Namespace, peer: Peer, size: int) -> Site | None:
    """Starts the server of `peer`, unless the options leave it out."""
    cluster: Cluster
    if peer is Peer.REDIS and options.redis:
        cluster = RedisServer(options.redis)
    elif peer is Peer.ZOOKEEPER and options.zookeeper:
        cluster = ZooKeeperServer(options.zookeeper)
    elif peer in (Peer.ETCD, Peer.ETCDCTL) and "B" in options.only:
        cluster = Cluster("etcd", options.etcd, 1, [flag for flag in options.flag if not flag.startswith("--quorate-")])
    else:
        return None
    return Site(stack.enter_context(cluster), size, True, {peer.value: cluster.clients[0]}, options)


def _run(feature: Feature, site: Site, name: str) -> Timing:
    with tempfile.TemporaryDirectory(prefix="compare-trial-") as directory:
        trial = Trial(site, name, Path(directory))
        try:
            feature.run(trial)
        except (RuntimeError, CallFailed, OSError) as error:
            raise RuntimeError(f"{feature.label}, N = {site.size}, on {site.cluster.name}: {error}") from error
    assert trial.timing, f"{feature.label} has timed nothing"
    return trial.timing


def _cpu(timing: Timing) -> float:
    return timing.server_cpu + timing.program_cpu


def _row(feature: Feature, runs: dict[int, Runs], large: int) -> list[str]:
    smallest = runs[min(runs)]
    largest = runs[max(runs)]

    def medians(cell: Runs, figure: Callable[[Timing], float]) -> list[float]:
        return [statistics.median(map(figure, timings)) for timings in (cell.ours, cell.theirs) if timings]

    def text(cell: Runs, figure: Callable[[Timing], float]) -> str:
        ours, *theirs = medians(cell, figure)
        if not ours:
            return table.cell(None)
        return table.pair(ours, *theirs) if theirs else table.cell(ours)

    growth = [after / before for before, after in zip(medians(runs[large], _cpu), medians(largest, _cpu), strict=True)]
    return [feature.label, feature.peer.value if feature.peer and largest.theirs else table.cell(None),
            *(text(cell, _cpu) for cell in runs.values()), " / ".join(f"{factor:.1f}" for factor in growth),
            text(largest, lambda timing: timing.program_cpu),
            *(text(cell, lambda timing: timing.wall) for cell in (smallest, largest))]
