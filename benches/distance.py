#!/usr/bin/env python3
"""Compares servers on slow networks and disks, and while their leader fails.

    benches/distance.py MODE Quorate=target/release/quorate etcd=PATH [NAME=PATH...]

Prints each run to stderr, then a Markdown table. --write puts the figures of the first two servers into
docs/benchmarks.md, which explains the method. Further servers, such as the previous release, are only printed.

Servers use free loopback ports and temporary directories, and are stopped at the end, also on Ctrl-C. Needs Linux 5.19,
Python 3.15 and cc.
"""

import argparse
import itertools
import math
import os
import random
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import time
from argparse import Namespace
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from compare import say, words
from harness import table, traffic
from harness.distant import DistantCluster, build_tools
from harness.grpc import CallFailed
from harness.traffic import Sample

# The results of a run, by column. Over several runs, a table has the sum of an int and the median of a float.
Figures = dict[str, float]
# A closed loop ends early if it exceeds this rate, because the Redis locks have to be created in advance.
CLOSED_LOOP_RATE_MAX = 2000
CHOICES = {"workloads": traffic.WORKLOADS, "through": ["leader", "follower"],
           "signals": ["KILL", "STOP", "DROP", "TERM"]}


class Comparison:
    """Runs measurements on all servers, and collects their results."""

    def __init__(self, options: Namespace) -> None:
        self.options = options
        self.binaries = dict(options.servers)
        self.runs: dict[str, dict[str, list[Figures]]] = {}

    def cluster(self, name: str) -> DistantCluster:
        """Creates a cluster of the named server without starting it."""
        return DistantCluster(name, self.binaries[name], self.options.members)

    def turns(self) -> list[str]:
        """The servers of all rounds. A different one goes first in each round."""
        names = list(self.binaries)
        return [names[(first + n) % len(names)] for first in range(self.options.rounds) for n in range(len(names))]

    def record(self, row: str, name: str, figures: Figures) -> None:
        """Adds the results of a run."""
        say(f"{row}: {name}: " + "; ".join(f"{column} {show([value])}" for column, value in figures.items()))
        self.runs.setdefault(row, defaultdict(list))[name].append(figures)

    def on_new_clusters(self, measure: Callable[..., Figures], rows: dict[str, tuple], parallel: int) -> None:
        """Calls `measure` with the options, a new cluster and the arguments of a row, for each row and turn."""
        def run(row: str, name: str) -> Figures:
            with self.cluster(name) as cluster:
                return measure(self.options, cluster, *rows[row])

        pool = ThreadPoolExecutor(parallel)
        try:
            jobs = [(row, name, pool.submit(run, row, name)) for row in rows for name in self.turns()]
            for row, name, job in jobs:
                self.record(row, name, job.result())
        except BaseException:
            traffic.interrupted.set()
            raise
        finally:
            pool.shutdown(cancel_futures=True)

    def publish(self, title: str, settings: str) -> None:
        """Prints the table, and with --write also puts it into the documentation."""
        names = list(self.binaries)
        print(self.markdown(names, title, settings))
        if self.options.write:
            table.write(self.options.table, self.markdown(names[:2], title, settings))

    def markdown(self, names: list[str], title: str, settings: str) -> str:
        """Formats the figures of the named servers, with a caption."""
        options = self.options
        columns = list({column: None for runs in self.runs.values()
                        for run in itertools.chain(*runs.values()) for column in run})
        rows = [[row, *(" / ".join(show([run[column] for run in runs[name] if column in run]) for name in names)
                        for column in columns)] for row, runs in self.runs.items()]
        return (f"**{' / '.join(names)}**. {table.build(self.binaries[names[0]], options.build)}. "
                f"{table.count(options.members, 'member').capitalize()}, {settings}; "
                f"{table.count(options.rounds, 'run')} of {options.seconds:g} s; {table.machine()}.\n\n"
                f"{table.markdown([title, *columns], rows)}")


def show(values: list[float]) -> str:
    """Formats one figure of several runs."""
    if not values:
        return table.cell(None)
    value = sum(values) if isinstance(values[0], int) else statistics.median(values)
    return "∞" if math.isinf(value) else table.cell(value)


def percentile_ms(samples: Iterable[Sample], percent: int) -> float:
    latencies = sorted(sample.latency_ms for sample in samples) or [math.inf]
    return latencies[len(latencies) * percent // 100]


def disruption(samples: list[Sample]) -> Figures:
    """What clients noticed of a fault. The pause is the longest time without a successful response."""
    starts = [sample.began for sample in samples]
    times = sorted([min(starts), max(starts), *(sample.ended for sample in samples if sample.ok)])
    return {"pause ms": 1000 * max(later - earlier for earlier, later in itertools.pairwise(times)),
            "slowest put ms": 1000 * max(sample.ended - sample.began for sample in samples),
            "failed puts": sum(not sample.ok for sample in samples)}


def puts_through(cluster: DistantCluster, members: Iterable[int]) -> traffic.Traffic:
    return traffic.puts([cluster.endpoints[member] for member in members])


def start_with_delays(options: Namespace, cluster: DistantCluster) -> None:
    if options.rtt_ms:
        cluster.add_proxies(options.rtt_ms)
    if options.flush_ms:
        cluster.delay_flushes(options.flush_ms, cluster.members)
    cluster.start()


def latency(comparison: Comparison) -> None:
    """Measures latency and CPU at a given round trip and flush delay. Rate 0 is one client in a closed loop."""
    options = comparison.options
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(comparison.cluster(name)) for name in comparison.binaries}
        for cluster in clusters.values():
            if traffic.SCRIPTS.keys() & options.workloads:
                cluster.enable_redis()
            start_with_delays(options, cluster)
            traffic.create_keys_and_leases(cluster.endpoints[0])
        time.sleep(options.settle)
        for workload, rate, role, name in itertools.product(
                options.workloads, options.rates, options.through, comparison.turns()):
            cluster = clusters[name]
            endpoints = cluster.redis_endpoints if workload in traffic.SCRIPTS else cluster.endpoints
            if endpoints and (role == "leader" or options.members > 1):
                endpoint = endpoints[cluster.leader_first()[0 if role == "leader" else 1]]
                row = f"{workload}, {f'{rate}/s' if rate else 'one client'}, {role}"
                comparison.record(row, name, measure_latency(options, cluster, endpoint, workload, rate))
    comparison.publish("request, load, member", f"round trip {options.rtt_ms:g} ms, flush {options.flush_ms:g} ms")


def measure_latency(options: Namespace, cluster: DistantCluster, endpoint: str, workload: str, rate: int) -> Figures:
    rate_max = rate or CLOSED_LOOP_RATE_MAX
    with traffic.workload(workload, endpoint, math.ceil(rate_max * (options.warmup + options.seconds))) as load:
        list(itertools.islice(load.run(rate, options.warmup), math.ceil(rate_max * options.warmup)))
        cpu = cluster.cpu_seconds()
        samples = list(load.run(rate, options.seconds))
        cpu = cluster.cpu_seconds() - cpu
    return {"p50 ms": percentile_ms(samples, 50), "p99 ms": percentile_ms(samples, 99),
            "CPU µs/op": cpu * 1e6 / max(1, len(samples)), "failed": sum(not sample.ok for sample in samples)}


def failover(comparison: Comparison) -> None:
    """Sends a signal to the leader, or drops all its packets, during puts through the followers."""
    options = comparison.options
    rows = {"all packets dropped" if name == "DROP" else f"SIG{name}": (name,) for name in options.signals}
    comparison.on_new_clusters(measure_failover, rows, options.parallel)
    settings = f"round trip {options.rtt_ms:g} ms, flush {options.flush_ms:g} ms, {options.rate} puts/s"
    if options.election_ms:
        settings += f", an election timeout of {options.election_ms} ms for {options.servers[0][0]}"
    comparison.publish("fault of the leader", settings)


def measure_failover(options: Namespace, cluster: DistantCluster, fault: str) -> Figures:
    # Only the first server gets this timeout. The others keep their defaults.
    if options.election_ms and cluster.name == options.servers[0][0]:
        cluster.flags += [f"--election-timeout={options.election_ms}", f"--heartbeat-interval={options.election_ms // 10}"]
    start_with_delays(options, cluster)
    time.sleep(options.settle)
    leader, *followers = cluster.leader_first()
    # A random time, so that the signal is not in phase with heartbeats or puts.
    delay = random.uniform(0.5, 1)
    with puts_through(cluster, followers) as load:
        if fault == "DROP":
            load.schedule(delay, lambda: cluster.unplug(leader))
        else:
            load.schedule(delay, lambda: cluster.processes[leader].send_signal(signal.Signals[f"SIG{fault}"]))
        return disruption(list(load.run(options.rate, delay + options.seconds)))


def slow_leader(comparison: Comparison) -> None:
    """Slows the leader's disk during puts through the other members.

    Latency counts as normal once the median of every remaining second is at most twice the original median plus 2 ms.
    """
    options = comparison.options
    comparison.on_new_clusters(measure_slow_leader, {f"{ms:g} ms": (ms,) for ms in options.flush_ms}, options.parallel)
    comparison.publish("flush on the leader", f"{options.rate} puts/s")


def measure_slow_leader(options: Namespace, cluster: DistantCluster, flush_ms: float) -> Figures:
    cluster.delay_flushes(0, [])
    cluster.start()
    time.sleep(options.settle)
    leader, *followers = cluster.leader_first()
    changes = cluster.leader_changes()
    with puts_through(cluster, followers) as load:
        normal = percentile_ms(load.run(options.rate, 2), 50)
        cluster.delay_flushes(flush_ms, [leader])
        began = time.monotonic()
        samples = list(load.run(options.rate, options.seconds))
    medians = [percentile_ms((sample for sample in samples if int(sample.began - began) == second), 50)
               for second in range(math.ceil(options.seconds))]
    recovery = max((second + 1.0 for second, median in enumerate(medians) if median > 2 * normal + 2), default=0.0)
    return {"p50 before, ms": normal, "p50 at the end, ms": medians[-1],
            "normal after, s": recovery if recovery < len(medians) else math.inf,
            "failed puts": sum(not sample.ok for sample in samples),
            "leader changes": cluster.leader_changes() - changes}


def slow_disks(comparison: Comparison) -> None:
    """Starts a cluster, writes to it and kills its leader, while some or all disks are very slow.

    The cluster recovers between these phases. "Terms" counts elections, including failed ones and handovers.
    """
    options = comparison.options
    rows = {f"{ms:g} ms, {slow}": (ms, slow) for ms in options.flush_ms for slow in options.slow}
    comparison.on_new_clusters(measure_slow_disks, rows, options.parallel)
    comparison.publish("flush, slow members", f"{options.rate} puts/s, {options.timeout:g} s allowed for a first put")


def measure_slow_disks(options: Namespace, cluster: DistantCluster, flush_ms: float, slow: int) -> Figures:
    def first_put_seconds(members: Iterable[int]) -> float:
        began = time.monotonic()
        with puts_through(cluster, members) as load:
            return next((put.ended - began for put in load.run(options.rate, options.timeout) if put.ok), math.inf)

    def recover() -> list[int]:
        """Removes the delays, so that each phase begins with a working cluster. Returns the leader first."""
        cluster.delay_flushes(0, [])
        for endpoint in cluster.endpoints:
            cluster.await_read(endpoint)
        time.sleep(options.settle)
        return cluster.leader_first()

    cluster.delay_flushes(flush_ms, range(slow))
    cluster.start(wait=False)
    figures = {"first put after the start, s": first_put_seconds(cluster.members)}

    members, term = recover(), cluster.term()
    cluster.delay_flushes(flush_ms, members[:slow])
    with puts_through(cluster, members) as load:
        outcomes = [sample.ok for sample in load.run(options.rate, options.seconds)]
    figures |= {"completed puts": sum(outcomes), "failed puts": outcomes.count(False), "terms": cluster.term() - term}

    (leader, *followers), term = recover(), cluster.term()
    cluster.delay_flushes(flush_ms, followers[:slow])
    cluster.processes[leader].kill()
    cluster.processes[leader].wait()
    figures["first put after SIGKILL, s"] = first_put_seconds(followers)
    return figures | {"terms after SIGKILL": cluster.term() - term}


def elections(comparison: Comparison) -> None:
    """Counts elections while peer connections are reset at random. All servers run at the same time.

    No member fails, so no election is needed. A put fails if a reset leaves its outcome unknown.
    """
    options = comparison.options
    with ExitStack() as stack:
        for _ in range(options.busy_loops):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"])).kill)
        rows = {f"{seconds:g} s": (seconds,) for seconds in options.reset_every}
        comparison.on_new_clusters(measure_elections, rows, len(comparison.binaries))
    comparison.publish("mean time between resets", f"round trip {options.rtt_ms:g} ms, {options.rate} puts/s, "
                       f"{table.count(options.busy_loops, 'busy loop')}, seed {options.seed}")


def measure_elections(options: Namespace, cluster: DistantCluster, reset_every: float) -> Figures:
    cluster.add_proxies(options.rtt_ms)
    cluster.start()
    time.sleep(options.settle)
    # Every server gets the same schedule, relative to its first leader.
    members, schedule = cluster.leader_first(), random.Random(options.seed)
    term, changes = cluster.term(), cluster.leader_changes()

    def reset() -> None:
        for member in schedule.sample(members, schedule.randint(1, len(members))):
            cluster.reset_connections(member)
        load.schedule(schedule.expovariate(1 / reset_every), reset)

    with puts_through(cluster, members) as load:
        reset()
        samples = list(load.run(options.rate, options.seconds))
    return {"terms": cluster.term() - term, "leader changes": cluster.leader_changes() - changes, **disruption(samples)}


def server(argument: str) -> tuple[str, str]:
    """Parses NAME=PATH."""
    name, _, path = argument.partition("=")
    binary = shutil.which(path)
    if not binary:
        raise argparse.ArgumentTypeError(f"expected NAME=PATH with the path of a program, got {argument}")
    return name, binary


def parse() -> Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    modes = parser.add_subparsers(dest="mode", required=True)

    def mode(work: Callable[[Comparison], None], **defaults: Any) -> None:
        name = work.__name__.replace("_", "-")
        sub = modes.add_parser(name, help=str(work.__doc__).partition("\n")[0], description=work.__doc__)
        sub.add_argument("servers", nargs="+", type=server, metavar="NAME=PATH")
        sub.add_argument("--write", action="store_true", help="put the table into docs/benchmarks.md")
        sub.add_argument("--build", help="the name of the first server's build (default: that of its directory)")
        for option, default in {"table": name, "members": 3, "settle": 2.0, **defaults}.items():
            kind, text = type(default), str(default)
            if kind is list:
                kind, text = words(type(default[0])), ",".join(map(str, default))
            sub.add_argument("--" + option.replace("_", "-"), type=kind, default=default, help=f"(default {text})")
        sub.set_defaults(work=work)

    mode(latency, rounds=3, seconds=5.0, warmup=0.3, rtt_ms=30.0, flush_ms=2.0, rates=[0, 200, 1000],
         workloads=CHOICES["workloads"], through=CHOICES["through"])
    mode(failover, rounds=5, seconds=5.0, rate=100, parallel=1, rtt_ms=0.0, flush_ms=0.0, election_ms=0,
         signals=CHOICES["signals"])
    mode(slow_leader, rounds=1, seconds=30.0, rate=50, parallel=1, flush_ms=[100.0])
    mode(slow_disks, rounds=1, seconds=25.0, rate=4, parallel=12, flush_ms=[100.0, 400.0, 900.0, 1300.0],
         slow=[1, 2, 3], timeout=120.0)
    mode(elections, rounds=1, seconds=1200.0, rate=10, rtt_ms=0.0, reset_every=[2.0], busy_loops=0, seed=1)
    options = parser.parse_args()
    for option, choices in CHOICES.items():
        if not set(getattr(options, option, [])) <= set(choices):
            parser.error(f"--{option} takes any of {','.join(choices)}")
    if len(dict(options.servers)) < len(options.servers):
        parser.error("each server needs a different name")
    if options.members < 3 and options.work is not latency:
        parser.error(f"{options.mode} needs at least three members")
    return options


def main() -> None:
    """Runs one mode and cleans up."""
    # Without this handler a SIGTERM would leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = parse()
    # Go's servers otherwise listen with Multipath TCP, whose sockets take no filter that drops packets.
    os.environ["GODEBUG"] = "multipathtcp=0"
    # Each request in flight has its own connection.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        with build_tools():
            options.work(Comparison(options))
    except (RuntimeError, CallFailed, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"distance.py: {error}")


if __name__ == "__main__":
    main()
