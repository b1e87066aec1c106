#!/usr/bin/env python3
"""Compares Quorate (A) with etcd (B) on one machine, in alternating runs.

    benches/compare.py run --etcd PATH                  workloads x clients, one member
    benches/compare.py run --members 3 --etcd PATH      the same on three members
    benches/compare.py rates --etcd PATH                puts on three members at fixed rates
    benches/compare.py kubernetes --etcd PATH           pods and node leases: updates, watches, restart, list, join
    benches/compare.py restart --etcd PATH              a million keys: memory, restart time
    benches/compare.py plateau --minutes 10 --etcd PATH memory and disk under overwrites
    benches/compare.py history --etcd PATH              put latency with history, and during compaction
    benches/compare.py idle --etcd PATH                 memory and CPU of idle members
    benches/compare.py coordination --etcd PATH         watches and leases
    benches/compare.py fleet --etcd PATH                thousands of services with TLS, a watch and a session
    benches/compare.py storm --etcd PATH                sessions of connected services while others connect
    benches/compare.py operate --etcd PATH --etcdutl PATH   backup, restore, join, migration
    benches/compare.py apis --only A --redis PATH --zookeeper CLASS_PATH   the other three APIs
    benches/compare.py features --etcd PATH --redis PATH --zookeeper CLASS_PATH   each feature at four sizes

`run`, `rates` and `fleet` take --previous PATH: an earlier Quorate (P), which runs in turn with the others. A second
table then compares A with it, and the JSON has all runs, from which the noise can be judged.

Prints a Markdown table, then one line of JSON (or writes it to --json FILE). --write puts the table
into docs/benchmarks.md, which explains it. Servers use free loopback ports and temporary directories,
and are stopped at the end, also on Ctrl-C. Needs only Python's standard library, and Go for
`fleet` and `storm`.
"""

import argparse
import contextlib
import os
import signal
import statistics
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, replace

from harness import apis as other_apis
from harness import coordination as contests
from harness import fleet as fleets
from harness import operate as upkeep
from harness import table
from harness.features.mode import features
from harness.grpc import CallFailed, Client
from harness.kubernetes import measure as measure_kubernetes
from harness.load import Load, Quoratectl
from harness.picture import draw
from harness.server import Cluster, steal_and_total_ticks

WORKLOADS = ["put", "get", "get-serializable", "range"]
CLIENTS = [1, 64]
PHASES = ["empty", "with history", "compacting"]
# Space for history in both servers; etcd's default quota of 2 GiB would end the long modes early.
QUOTA = ["--quota-backend-bytes", str(8 << 30)]


def say(text):
    """Prints progress to stderr."""
    print(f"[{time.strftime('%H:%M:%S')}] {text}", file=sys.stderr, flush=True)


def flags_of(side: str, flags: list[str]) -> list[str]:
    """Leaves out Quorate's own flags for etcd."""
    return [flag for flag in flags if side != "B" or not flag.startswith("--quorate-")]


class Bench:
    """The state shared by all modes: both programs, the load generator and the deadline."""

    def __init__(self, options):
        self.options = options
        self.deadline = time.monotonic() + options.time_limit
        self.generator = Quoratectl(options.ctl)

    def cluster(self, side, members=1, flags=()):
        """Creates a cluster of A or B without starting it."""
        return Cluster(*self.server(side), members, flags_of(side, flags))

    def server(self, side: str) -> tuple[str, str]:
        """The name and the program of A, B or P."""
        options = self.options
        return {"A": ("quorate", options.quorate), "B": ("etcd", options.etcd), "P": ("previous", options.previous)}[side]

    def sides(self):
        """The servers to measure."""
        return [side for side in "AB" if side in self.options.only] + (["P"] if self.options.previous else [])

    def turn(self, pair: int) -> list[str]:
        """The servers in the order of one round. A different one goes first in each round."""
        sides = self.sides()
        return sides[pair % len(sides):] + sides[:pair % len(sides)]

    def check_time(self):
        """Exits when the time limit is exceeded. Incomplete results are discarded on purpose."""
        if time.monotonic() > self.deadline:
            raise RuntimeError(f"--time-limit of {self.options.time_limit} s is over")

    def caption(self, text):
        """Describes the settings of a table in one line."""
        options = self.options
        build = table.build(options.quorate, options.build) if "A" in options.only else "etcd"
        return f"{build}. {text}; {table.machine()}."

    def compare_with_previous(self, markdown: Callable[[str], str]) -> None:
        """Prints the table that `markdown` makes for A and the given side, if there is a previous release."""
        if self.options.previous:
            print(f"Compared with Quorate {table.release(self.options.previous)}:\n\n{markdown('P')}\n")


# --- run -----------------------------------------------------------------------------------------

# The figures of a cell, and the titles of their columns.
FIGURES = {"per_second": "op/s", "cpu_us": "CPU µs/op", "p50": "p50 ms", "p99": "p99 ms", "rss_mib": "RSS MiB"}


def run(bench: Bench) -> None:
    """Measures each workload with each number of clients, in a closed loop."""
    options = bench.options
    cells = {f"{workload}, {clients}": run_cell(bench, workload, clients)
             for workload in options.workloads for clients in options.clients}
    publish_cells(bench, "one-member" if options.members == 1 else "three-members", "workload, clients", cells)


def rates(bench: Bench) -> None:
    """Measures puts at fixed rates."""
    options = bench.options
    cells = {str(rate): run_cell(bench, "put", options.clients, rate) for rate in options.rates}
    publish_cells(bench, "rates", f"puts/s by {options.clients} clients", cells)


def publish_cells(bench: Bench, name: str, title: str, cells: dict[str, dict]) -> None:
    """Publishes a table with the medians of each cell."""
    options = bench.options

    def markdown(other: str) -> str:
        rows = [[label, *(table.pair(median(cell, "A", figure), median(cell, other, figure)) for figure in FIGURES)]
                for label, cell in cells.items()]
        return table.markdown([title, *FIGURES.values()], rows)

    steal = max(run["steal"] for cell in cells.values() for side in bench.sides() for run in cell[side])
    caption = bench.caption(
        f"{table.count(options.members, 'member').capitalize()}, {options.keys} keys, values of {options.value_bytes} "
        f"bytes; {table.medians(options.pairs)} of {options.seconds:g} s; steal at most {steal:.1%}")
    table.publish(name, caption, markdown("B"), {"cells": list(cells.values())}, options)
    bench.compare_with_previous(markdown)


def run_cell(bench, workload, clients, rate=0):
    """Runs N pairs on new clusters, in a closed loop or at `rate`."""
    options = bench.options
    conns = options.conns or min(clients, 12)
    load = Load(workload, clients, conns, options.seconds, keys=options.keys,
                value_bytes=options.value_bytes, rate=rate)
    runs = {side: [] for side in "ABP"}
    with contextlib.ExitStack() as stack:
        clusters = {side: stack.enter_context(bench.cluster(side, options.members, options.flag))
                    for side in bench.sides()}
        for side in bench.sides():
            bench.generator.fill(clusters[side].endpoints, options.keys, options.value_bytes)
            bench.generator.run(clusters[side].endpoints, replace(load, seconds=options.warmup))
            time.sleep(options.settle)
        for pair in range(options.pairs):
            for side in bench.turn(pair):
                bench.check_time()
                seeded = replace(load, seed=pair + 1)
                runs[side].append(run_once(bench, clusters[side], seeded))
    say(f"{workload}, {clients}: CPU µs/op {table.pair(median(runs, 'A', 'cpu_us'), median(runs, 'B', 'cpu_us'))}")
    return {"workload": workload, "clients": clients, "conns": conns, "rate": load.rate, **runs}


def run_once(bench, cluster, load):
    """Runs `load` once. CPU time that a server spends on deferred work right afterwards is included."""
    endpoints = cluster.followers_first()
    steal, total = steal_and_total_ticks()
    cpu = cluster.cpu_seconds()
    outcome = bench.generator.run(endpoints, load)
    rss = cluster.rss_mib()
    time.sleep(bench.options.settle)
    cpu = cluster.cpu_seconds() - cpu
    stolen, passed = (after - before for after, before in
                      zip(steal_and_total_ticks(), (steal, total)))
    if outcome.errors:
        say(f"{cluster.name}: {outcome.errors} errors in {load.workload}")
    return {**asdict(outcome), "cpu_us": cpu * 1e6 / max(1, outcome.requests), "rss_mib": rss,
            "steal": stolen / max(1, passed)}


def median(cell, side, name):
    """The median of one figure over all runs of one server."""
    values = [run[name] for run in cell[side]]
    return statistics.median(values) if values else None


# --- restart -------------------------------------------------------------------------------------

def restart(bench):
    """Loads many keys, then kills and restarts the server several times."""
    results = {side: restart_side(bench, side) for side in bench.sides()}
    columns = ["", *("Quorate" if side == "A" else "etcd" for side in results)]
    names = [("load s", "loading, s"), ("rss loaded", "RSS after loading, MiB"),
             ("anon loaded", "of it anonymous, MiB"), ("disk", "disk after loading, MiB"),
             ("first read", "kill -9, start to first linearizable read, s (median)"),
             ("rss restarted", "RSS after the restart, MiB (median)")]
    rows = [[label, *(result[name] for result in results.values())] for name, label in names]
    options = bench.options
    caption = bench.caption(
        f"{options.keys} keys of 8 bytes with values of {options.value_bytes} bytes, one member, "
        f"{options.rounds} restarts")
    table.publish("restart", caption, table.markdown(columns, rows), {"sides": results}, options)


def restart_side(bench, side):
    """Loads, inspects and restarts one server."""
    options = bench.options
    with bench.cluster(side, 1, QUOTA + options.flag) as cluster:
        say(f"{cluster.name}: loading {options.keys} keys")
        began = time.monotonic()
        bench.generator.fill(cluster.endpoints, options.keys, options.value_bytes)
        result = {"load s": time.monotonic() - began}
        time.sleep(options.rest)
        result |= {"rss loaded": cluster.rss_mib(), "anon loaded": cluster.rss_mib("RssAnon"),
                   "disk": cluster.disk_mib()}
        seconds, rss = [], []
        for _ in range(options.rounds):
            bench.check_time()
            cluster.stop(kill=True)
            began = time.monotonic()
            cluster.start(wait=False)
            cluster.await_read(seconds=600)
            seconds.append(time.monotonic() - began)
            check_keys(cluster, options.keys)
            time.sleep(options.rest)
            rss.append(cluster.rss_mib())
            say(f"{cluster.name}: first read after {seconds[-1]:.2f} s, RSS {rss[-1]:.0f} MiB")
        return result | {"first read": statistics.median(seconds), "all first reads": seconds,
                         "rss restarted": statistics.median(rss)}


def check_keys(cluster, expected):
    """Verifies that a restart has lost no key."""
    with Client(cluster.endpoints[0], 60) as client:
        found, _ = client.count()
    if found != expected:
        raise RuntimeError(f"{cluster.name} has {found} keys after the restart, want {expected}")


# --- plateau -------------------------------------------------------------------------------------

def plateau(bench):
    """Overwrites the same keys for minutes. Memory and disk usage must stabilise."""
    options, series = bench.options, {}
    for side in bench.sides():
        series[side] = plateau_side(bench, side)
    columns = ["minute"]
    for side in series:
        name = "Quorate" if side == "A" else "etcd"
        columns += [f"{name} op/s", f"{name} RSS MiB", f"{name} disk MiB"]
    rows = []
    for samples in zip(*series.values()):
        row = [f"{samples[0]['minute']:g}"]
        for sample in samples:
            row += [sample["per_second"], sample["rss_mib"], sample["disk_mib"]]
        rows.append(row)
    caption = bench.caption(
        f"Overwrites at full speed by {options.clients} clients, {options.keys} keys, values of "
        f"{options.value_bytes} bytes, compaction every {options.compact_every:g} s, one member, "
        f"one server after the other")
    table.publish("plateau", caption, table.markdown(columns, rows), {"sides": series}, options)


def plateau_side(bench, side):
    """Samples one server once per minute."""
    options = bench.options
    load = Load("put", options.clients, min(options.clients, 16), options.minutes * 60,
                keys=options.keys, value_bytes=options.value_bytes)
    with bench.cluster(side, 1, QUOTA + options.flag) as cluster:
        bench.generator.fill(cluster.endpoints, options.keys, options.value_bytes)
        background = Background(lambda: bench.generator.run(cluster.endpoints, load))
        began, revision, samples = time.monotonic(), revision_of(cluster), []
        due, compaction = began + options.sample_seconds, began + options.compact_every
        while len(samples) * options.sample_seconds < options.minutes * 60:
            bench.check_time()
            time.sleep(max(0.0, min(due, compaction) - time.monotonic()))
            if time.monotonic() >= compaction:
                cluster.compact(physical=False)
                compaction += options.compact_every
            if time.monotonic() < due:
                continue
            now = revision_of(cluster)
            sample = {"minute": round((due - began) / 60, 2), "rss_mib": cluster.rss_mib(),
                      "per_second": (now - revision) / options.sample_seconds,
                      "disk_mib": cluster.disk_mib()}
            samples.append(sample)
            say(f"{cluster.name}: {sample}")
            revision, due = now, due + options.sample_seconds
        background.join()
    return samples


def revision_of(cluster):
    """The current revision, which is the number of writes so far."""
    with Client(cluster.endpoints[0], 10) as client:
        return client.get()[1]


class Background:
    """Runs a function on another thread. join() returns its result or raises its exception."""

    def __init__(self, work):
        self.result = self.error = None
        self.thread = threading.Thread(target=self._run, args=(work,), daemon=True)
        self.thread.start()

    def _run(self, work):
        try:
            self.result = work()
        except Exception as error:  # Re-raised by join().
            self.error = error

    def join(self):
        """Waits for the thread."""
        self.thread.join()
        if self.error:
            raise self.error
        return self.result


# --- history -------------------------------------------------------------------------------------

def history(bench):
    """Measures put latency on an empty store, with much history, and during its compaction."""
    results = {side: history_side(bench, side) for side in bench.sides()}
    columns = ["store"]
    for side in results:
        name = "Quorate" if side == "A" else "etcd"
        columns += [f"{name} op/s", f"{name} p50 ms", f"{name} p99 ms", f"{name} longest ms"]
    rows = []
    for phase in PHASES:
        row = [phase]
        for result in results.values():
            outcome = result[phase]
            row += [outcome["per_second"], outcome["p50"], outcome["p99"], outcome["longest"]]
        rows.append(row)
    options = bench.options
    took = ", ".join(f"{'Quorate' if side == 'A' else 'etcd'} {result['compaction s']:.1f} s"
                     for side, result in results.items())
    load = f"{options.rate} puts/s offered" if options.rate else "a closed loop"
    caption = bench.caption(
        f"Puts by {options.clients} clients ({load}) for {options.seconds:g} s, "
        f"{options.revisions} revisions of {options.keys} keys, values of {options.value_bytes} "
        f"bytes, one member; the compaction took {took}")
    table.publish("history", caption, table.markdown(columns, rows), {"sides": results}, options)


def history_side(bench, side):
    """Runs the three phases on one server."""
    options = bench.options
    load = Load("put", options.clients, min(options.clients, 16), options.seconds,
                keys=options.keys, value_bytes=options.value_bytes, rate=options.rate)
    fill = Load("put", 256, 16, 1800, options.revisions, options.keys, options.value_bytes)
    with bench.cluster(side, 1, QUOTA + options.flag) as cluster:
        measure = lambda: asdict(bench.generator.run(cluster.endpoints, load))
        bench.generator.run(cluster.endpoints, replace(load, seconds=options.warmup))
        # The disk may still be busy with the files of the previous server.
        time.sleep(options.rest)
        result = {"empty": measure()}
        say(f"{cluster.name}: writing {options.revisions} revisions")
        bench.generator.run(cluster.endpoints, fill)
        bench.check_time()
        time.sleep(options.rest)
        result["with history"] = measure()
        background = Background(measure)
        result["compaction s"] = cluster.compact()
        result["compacting"] = background.join()
        p99 = ", ".join(f"{result[phase]['p99']:.2f}" for phase in PHASES)
        say(f"{cluster.name}: p99 {p99} ms")
    return result


# --- idle ----------------------------------------------------------------------------------------

def idle(bench):
    """Measures idle members after their start."""
    options, rows, data = bench.options, [], []
    for members in (1, 3):
        for side in bench.sides():
            with bench.cluster(side, members, options.flag) as cluster:
                time.sleep(options.rest)
                cpu = cluster.cpu_seconds()
                time.sleep(options.seconds)
                cpu = (cluster.cpu_seconds() - cpu) * 1000 / options.seconds / members
                rss = cluster.rss_mib() / members
                anonymous = cluster.rss_mib("RssAnon") / members
                rows.append([f"{cluster.name}, {table.count(members, 'member')}", rss, anonymous, cpu])
                data.append(dict(zip(("server", "rss_mib", "anonymous_mib", "cpu_ms"), rows[-1])))
    columns = ["", "RSS MiB per member", "of it anonymous", "CPU ms/s per member"]
    caption = bench.caption(f"Empty and idle for {options.seconds:g} s")
    table.publish("idle", caption, table.markdown(columns, rows), {"servers": data}, options)


# --- coordination --------------------------------------------------------------------------------

def coordination(bench):
    """Measures watches and leases."""
    results = {side: [] for side in bench.sides()}
    for pair in range(bench.options.pairs):
        for side in bench.turn(pair):
            bench.check_time()
            with bench.cluster(side, 1, bench.options.flag) as cluster:
                found = list(contests.contests(bench, cluster))
            say(f"{cluster.name}: " + ", ".join(f"{table.cell(line[2])} µs" for line in found))
            results[side].append(found)
    contests.publish(bench, results)


# --- fleet ---------------------------------------------------------------------------------------

def fleet(bench: Bench) -> None:
    """Measures services that each keep TLS connections, a watch and a session."""
    options = bench.options
    options.signals = [name for name in dict.fromkeys(options.signals) if name != "none"]
    if not set(options.signals) <= set(fleets.SIGNALS):
        raise RuntimeError(f"--signals takes {', '.join(fleets.SIGNALS)} or none")
    with fleets.prepare(options, p384=False) as setup:
        compare_fleets(bench, setup, fleets.measure, "fleet", f"idle for {options.seconds:g} s")


def storm(bench: Bench) -> None:
    """Measures whether connected services keep their sessions while others connect with P-384 certificates.

    The others run under `nice -n 19`, so that their side of the handshakes does not starve the connected clients.
    """
    options = bench.options
    pace = f"{options.others_parallel} at a time" if options.others_parallel else "at once"
    with fleets.prepare(options, p384=True) as setup:
        compare_fleets(bench, setup, fleets.measure_storm, "storm", f"{options.others} others connect {pace}")


def compare_fleets(bench: Bench, setup: fleets.Setup, measure: Callable[..., fleets.Run], name: str, load: str) -> None:
    """Runs N pairs for each number of services, each run on a new cluster, and publishes the table `name`."""
    options = bench.options
    runs: dict[int, dict[str, list[fleets.Run]]] = {
        services: {side: [] for side in "ABP"} for services in options.services}
    steal, total = steal_and_total_ticks()
    for services, sides in runs.items():
        for pair in range(options.pairs):
            for side in bench.turn(pair):
                bench.check_time()
                flags = flags_of(side, options.flag)
                with fleets.TlsCluster(*bench.server(side), flags, setup.member_certs) as cluster:
                    result = measure(options, setup, cluster, services, say)
                say(f"{cluster.name}, {services}: "
                    + "; ".join(f"{label}: {table.cell(value)}" for label, value in result.figures.items()))
                sides[side].append(result)
    stolen, passed = (after - before for after, before in zip(steal_and_total_ticks(), (steal, total)))
    caption = bench.caption(
        f"{fleets.MEMBERS} members, {result.key_type} certificates{setup.origin}, {load}; "
        f"{table.medians(options.pairs)}; steal {stolen / max(1, passed):.1%}")
    cells = [{"services": services, **{side: [run.figures for run in results] for side, results in sides.items()}}
             for services, sides in runs.items()]
    table.publish(name, caption, fleets.markdown(runs, "B"), {"cells": cells}, options)
    bench.compare_with_previous(lambda other: fleets.markdown(runs, other))


# --- kubernetes ----------------------------------------------------------------------------------

def kubernetes(bench: Bench) -> None:
    """Measures the load of Kubernetes' API servers."""
    options = bench.options
    runs: dict[str, list[dict[str, float]]] = {"A": [], "B": []}
    for pair in range(options.pairs):
        for side in bench.turn(pair):
            bench.check_time()
            flags = [f"--quota-backend-bytes={100 << 30}", *options.flag]
            with bench.cluster(side, options.members, flags) as cluster:
                runs[side].append({})
                for label, value in measure_kubernetes(options, cluster, pair + 1):
                    say(f"{cluster.name}: {label}: {table.cell(value)}")
                    runs[side][-1][label] = value
    names = (runs["A"] or runs["B"])[0]
    rows = [[name, *(median(runs, side, name) for side in bench.sides())] for name in names]
    columns = ["", *("Quorate" if side == "A" else "etcd" for side in bench.sides())]
    caption = bench.caption(
        f"{table.count(options.members, 'member').capitalize()}, {options.pods} pods ({options.values}), "
        f"{options.pod_rate} updates of pods and {options.lease_rate} of node leases a second for {options.seconds} s, "
        f"three watchers, a compaction every {options.compact_every} s; {table.count(options.pairs, 'run')}")
    table.publish("kubernetes", caption, table.markdown(columns, rows), runs, options)


# --- operate -------------------------------------------------------------------------------------

def operate(bench):
    """Measures administrative operations on many keys."""
    results = {side: upkeep.measure(bench, side, say) for side in bench.sides()}
    upkeep.publish(bench, results)


# --- apis ----------------------------------------------------------------------------------------

def apis(bench: Bench) -> None:
    """Measures the Redis, ZooKeeper and DynamoDB APIs."""
    options = bench.options
    rows = list(other_apis.measure(options))
    caption = bench.caption(
        f"One server with {options.keys} entries of {options.value_bytes} bytes; "
        f"{table.medians(options.pairs)} of at least {options.seconds:g} s")
    table.publish("apis", caption, table.markdown(other_apis.COLUMNS, rows), {"rows": rows}, options)


# --- command line --------------------------------------------------------------------------------

def add_common(parser):
    """Adds the options of every mode."""
    parser.add_argument("--quorate", default="target/release/quorate", help="server A")
    parser.add_argument("--build", help="the name of A's build in the caption (default: that of its directory)")
    parser.add_argument("--etcd", default="etcd", help="server B")
    parser.add_argument("--ctl", default="target/release/quoratectl", help="load generator")
    parser.add_argument("--only", default="AB", choices=["A", "B", "AB"], help="sides to run")
    parser.add_argument("--flag", action="append", default=[],
                        help="further flag for all servers; etcd does not get --quorate-NAME=VALUE")
    parser.add_argument("--time-limit", type=float, default=3 * 3600, help="seconds for all of it")
    parser.add_argument("--json", help="write the JSON to this file")
    parser.add_argument("--write", action="store_true", help="put the table into docs/benchmarks.md")
    parser.add_argument("--table", help="the name of that table, if it is not the mode's usual one")


def words(kind):
    """Parses a comma-separated list of `kind`."""
    return lambda text: [kind(word) for word in text.split(",")]


def parse():
    """Parses the command line."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    modes = parser.add_subparsers(dest="mode", required=True)

    def mode(work, **defaults):
        sub = modes.add_parser(work.__name__, help=work.__doc__.partition("\n")[0], description=work.__doc__)
        add_common(sub)
        for name, default in defaults.items():
            kind = type(default)
            if kind is list:
                kind = words(type(default[0]))
            sub.add_argument("--" + name.replace("_", "-"), type=kind, default=default,
                             help=f"(default {default})")
        sub.set_defaults(work=work, previous=defaults.get("previous", ""))

    cell = {"pairs": 3, "seconds": 5.0, "conns": 0, "keys": 10_000, "value_bytes": 256, "warmup": 0.5, "settle": 0.5,
            "previous": ""}
    mode(run, members=1, workloads=WORKLOADS, clients=CLIENTS, **cell)
    mode(rates, members=3, rates=[100, 500, 2000], clients=64, **cell)
    mode(kubernetes, members=1, pairs=3, seconds=30, pods=175_000, values="text", pod_rate=1000,
         lease_rate=500, compact_every=10, join_mib=0)
    mode(restart, keys=1_000_000, value_bytes=100, rounds=3, rest=5.0)
    mode(plateau, minutes=10.0, clients=64, keys=200_000, value_bytes=256, compact_every=10.0,
         sample_seconds=60.0)
    mode(history, revisions=1_000_000, keys=10_000, value_bytes=256, clients=64, rate=2000,
         seconds=10.0, warmup=1.0, rest=5.0)
    mode(idle, seconds=10.0, rest=5.0)
    mode(coordination, pairs=3)
    mode(fleet, services=[500, 2000, 5000], pairs=3, seconds=10.0, parallel=16, signals=list(fleets.SIGNALS), certs="",
         previous="")
    mode(storm, services=[500], pairs=3, parallel=16, others=2000, others_parallel=0, certs="")
    mode(operate, keys=1_000_000, value_bytes=256, rest=5.0, etcdutl="etcdutl")
    mode(apis, keys=200_000, value_bytes=100, clients=64, seconds=5.0, pairs=3, warmup=2.0, settle=0.5,
         redis="", zookeeper="")
    mode(features, small=10, large=2000, pairs=1, largest_pairs=1, rows="", redis="", zookeeper="")
    modes.add_parser("picture", help="Draws the chart in docs/benchmarks.md from the tables there.")
    return parser.parse_args()


def main():
    """Runs one mode and cleans up."""
    # Without this handler a SIGTERM would leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = parse()
    if options.mode == "picture":
        draw()
        return
    for program in filter(None, [options.ctl, options.previous,
                                 "A" in options.only and options.quorate,
                                 "B" in options.only and options.etcd]):
        if not os.path.exists(program):
            sys.exit(f"compare.py: there is no {program}; build it or name another")
    try:
        options.work(Bench(options))
    except (RuntimeError, CallFailed) as error:
        sys.exit(f"compare.py: {error}")


if __name__ == "__main__":
    main()
