"""Measures three members under a fleet of services that each keep TLS connections, a watch and a session."""

import json
import os
import resource
import select
import signal
import statistics
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Self

from . import table
from .server import Cluster

MEMBERS = 3
# A session lasts 10 s, and etcd's client checks for expired ones once a second.
EXPIRY_SECONDS = 12
# After this time, every service has sent a keep-alive at its regular interval.
SETTLE_SECONDS = 4
CHANGES = 9
TIMEOUT_SECONDS = 30
CONNECT_SECONDS_PER_SERVICE = 0.05
SPARE_FILES = 500
SIGNALS = {"TERM": "a graceful stop", "KILL": "a kill"}
# Labels with this prefix are totals, because a median would hide the one run that lost sessions.
LOST = "sessions lost"

# The figures of one run, by their labels in the table.
Figures = dict[str, float]


@dataclass(frozen=True)
class Setup:
    """The generator's program, and the directories with the certificates of members and clients."""

    program: str
    member_certs: str
    client_certs: str
    # Where the certificates come from, for the caption.
    origin: str


@dataclass(frozen=True)
class Run:
    """The result of one server at one size."""

    figures: Figures
    key_type: str


@contextmanager
def prepare(options: Namespace, p384: bool) -> Iterator[Setup]:
    """Builds the generator. Without --certs, the certificates are the generator's if `p384`, or else `cert init`'s."""
    if min(*options.services, options.pairs, options.parallel, options.others if p384 else 1) < 1:
        raise RuntimeError("the numbers of services, pairs and parallel connections must be positive")
    _raise_file_limit(max(*options.services, options.others if p384 else 0))
    with tempfile.TemporaryDirectory(prefix="compare-fleet-") as directory:
        program = os.path.join(directory, "fleet")
        certs = os.path.join(directory, "certs")
        source = os.path.join(table.REPOSITORY, "benches", "fleet")
        _run(["go", "build", "-C", source, "-mod=readonly", "-buildvcs=false", "-o", program, "."], 600)
        if options.certs:
            certs = os.path.abspath(options.certs)
            yield Setup(program, certs, certs, "")
        elif p384:
            _run([program, "-certs", certs, "-create-p384"], TIMEOUT_SECONDS)
            yield Setup(program, certs, certs, "")
        else:
            _run([options.ctl, "cert", "init", "--dir", certs, "--client=root", "member=127.0.0.1"], TIMEOUT_SECONDS)
            yield Setup(program, os.path.join(certs, "member"), os.path.join(certs, "root"), " of `cert init`")


def _run(command: list[str], seconds: float) -> None:
    try:
        subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=True)
    except subprocess.CalledProcessError as error:
        raise RuntimeError(f"{' '.join(command)} failed: {error.stderr}") from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RuntimeError(f"cannot run {command[0]}: {error}") from error


def _raise_file_limit(services: int) -> None:
    """Raises the soft limit, which members and generators inherit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = MEMBERS * services + SPARE_FILES
    if hard < needed:
        raise RuntimeError(f"{services} services need {needed} file descriptors, but `ulimit -Hn` is {hard}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


class TlsCluster(Cluster):
    """Three members that require client certificates."""

    scheme = "https"

    def __init__(self, name: str, binary: str, flags: list[str], certs: str) -> None:
        tls = [f"--cert-file={certs}/tls.crt", f"--key-file={certs}/tls.key", f"--trusted-ca-file={certs}/ca.crt",
               "--client-cert-auth"]
        super().__init__(name, binary, MEMBERS, tls + flags)

    def start(self, wait: bool = False, seconds: float = 0.0) -> None:
        """Never waits, because the harness's own client has no TLS. `Generator.leader` waits instead."""
        super().start(wait=False)

    def stop(self, kill: bool = True) -> None:
        """Kills by default, because nothing is measured after the last phase."""
        super().stop(kill)


class Generator:
    """A process of benches/fleet, as a context manager that kills it."""

    def __init__(self, setup: Setup, cluster: Cluster, niceness: int = 0) -> None:
        self.cluster = cluster
        urls = ",".join(f"https://{endpoint}" for endpoint in cluster.endpoints)
        command = ["nice", "-n", str(niceness), setup.program, "-certs", setup.client_certs, "-endpoints", urls]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def _call(self, command: str, seconds: float = TIMEOUT_SECONDS, **arguments: int) -> dict[str, Any]:
        assert self.process.stdin and self.process.stdout
        request = json.dumps({"command": command, "seconds": seconds, **arguments}) + "\n"
        try:
            self.process.stdin.write(request.encode())
            ready, _, _ = select.select([self.process.stdout], [], [], seconds + TIMEOUT_SECONDS)
            line = self.process.stdout.readline() if ready else b""
        except BrokenPipeError:
            line = b""
        if not line:
            raise RuntimeError(f"the generator failed at `{command}`; the log of {self.cluster.name} ends with:\n"
                               f"{self.cluster.log_end()}")
        return json.loads(line)

    def leader(self) -> int:
        """Waits until all members respond, and returns the number of the leader."""
        return self._call("leader")["leader"]

    def try_connect(self, services: int, parallel: int) -> dict[str, Any]:
        """Connects as many of the services as the time allows."""
        seconds = TIMEOUT_SECONDS + services * CONNECT_SECONDS_PER_SERVICE
        return self._call("connect", seconds, services=services, parallel=parallel)

    def connect(self, services: int, parallel: int) -> float:
        """Connects all services to all members, and returns the duration in seconds."""
        response = self.try_connect(services, parallel)
        if not response["complete"]:
            raise RuntimeError(f"after {response['seconds']:.0f} s, {response['services']} of {services} services have "
                               f"started, and not all are connected to every member of {self.cluster.name}")
        return response["seconds"]

    def change(self, must_arrive: bool = True) -> float:
        """Puts a setting, and returns the milliseconds until all services have it or the time is over."""
        response = self._call("change")
        if must_arrive and not response["complete"]:
            raise RuntimeError(f"a change in {self.cluster.name} has not reached all services in {TIMEOUT_SECONDS} s")
        return response["seconds"] * 1e3

    def lost_sessions(self) -> int:
        """The number of sessions lost so far."""
        return self._call("status")["lost"]

    def key_type(self) -> str:
        """The curve or the algorithm of the clients' key."""
        return self._call("status")["key"]


def measure(options: Namespace, setup: Setup, cluster: Cluster, services: int, say: Callable[[str], None]) -> Run:
    """Connects a fleet to a new cluster, leaves it idle, changes a setting, and stops the leader."""
    figures: Figures = {}
    with Generator(setup, cluster) as fleet:
        leader = fleet.leader()
        fleet.change()
        empty_mib = cluster.rss_mib("RssAnon")

        cpu = cluster.cpu_seconds()
        figures["connecting, ms a service"] = fleet.connect(services, options.parallel) * 1e3 / services
        fleet.change()
        figures["connecting, CPU ms a service"] = (cluster.cpu_seconds() - cpu) * 1e3 / services
        expired_at = time.monotonic() + EXPIRY_SECONDS

        time.sleep(SETTLE_SECONDS)
        say(f"{cluster.name}: {services} services are idle for {options.seconds:g} s; "
            f"PIDs {','.join(map(str, cluster.pids))}, first leader {cluster.pids[leader]}")
        cpu = cluster.cpu_seconds()
        began = time.monotonic()
        time.sleep(options.seconds)
        cores = (cluster.cpu_seconds() - cpu) / (time.monotonic() - began)
        figures["idle, cores"] = cores
        figures["idle, CPU µs/s a service"] = cores * 1e6 / services
        figures["anonymous memory, KiB a service"] = (cluster.rss_mib("RssAnon") - empty_mib) * 1024 / services

        cpu = cluster.cpu_seconds()
        delays = [fleet.change() for _ in range(CHANGES)]
        figures["a change, CPU µs a service"] = (cluster.cpu_seconds() - cpu) * 1e6 / CHANGES / services
        figures["a change reaches all, ms"] = statistics.median(delays)

        time.sleep(max(0.0, expired_at - time.monotonic()))
        lost = {f"{LOST} in the start": fleet.lost_sessions()}
        for name in options.signals:
            figures[f"the same in {SIGNALS[name]}, ms"] = _restart_leader(cluster, fleet, name)
            lost[f"{LOST} in {SIGNALS[name]}"] = fleet.lost_sessions() - sum(lost.values())
        return Run({**figures, **lost}, fleet.key_type())


def _restart_leader(cluster: Cluster, fleet: Generator, signal_name: str) -> float:
    """Returns the milliseconds that a change takes from the moment of the signal."""
    leader = fleet.leader()
    process = cluster.processes[leader]
    process.send_signal(signal.Signals["SIG" + signal_name])
    delay = fleet.change(must_arrive=False)
    try:
        process.wait(TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise RuntimeError(f"{cluster.name} has not exited {TIMEOUT_SECONDS} s after SIG{signal_name}") from error
    cluster.start_member(leader)
    time.sleep(EXPIRY_SECONDS)
    # Fails unless the member is back.
    fleet.leader()
    return delay


def measure_storm(options: Namespace, setup: Setup, cluster: Cluster, services: int, say: Callable[[str], None]) -> Run:
    """Counts the sessions that a connected fleet loses while others connect."""
    with Generator(setup, cluster) as fleet:
        fleet.leader()
        fleet.connect(services, options.parallel)
        time.sleep(EXPIRY_SECONDS)
        lost_before = fleet.lost_sessions()
        say(f"{cluster.name}: {options.others} others connect; PIDs {','.join(map(str, cluster.pids))}")
        # At the same priority, the clients' side of the handshakes would starve the connected fleet's own generator.
        with Generator(setup, cluster, niceness=19) as others:
            cpu = cluster.cpu_seconds()
            storm = others.try_connect(options.others, options.others_parallel or options.others)
            cpu = cluster.cpu_seconds() - cpu
            time.sleep(EXPIRY_SECONDS)
            figures = {
                "others that have started": storm["services"],
                "duration of the storm, s": storm["seconds"],
                "CPU ms for each of the others": cpu * 1e3 / options.others,
                f"{LOST} before the storm": lost_before,
                f"{LOST} by connected services": fleet.lost_sessions() - lost_before,
                f"{LOST} by the others": others.lost_sessions(),
            }
        return Run(figures, fleet.key_type())


def markdown(runs: dict[int, dict[str, list[Run]]], other: str) -> str:
    """Formats the runs of A and of the side `other` as a table with a column for each size."""
    sides = next(iter(runs.values()))
    labels = (sides["A"] or sides["B"])[0].figures
    rows = [[label, *(table.pair(_summary(size["A"], label), _summary(size[other], label)) for size in runs.values())]
            for label in labels]
    return table.markdown(["services", *(f"{services:,}" for services in runs)], rows)


def _summary(runs: list[Run], label: str) -> float | None:
    values = [run.figures[label] for run in runs]
    if not values:
        return None
    return sum(values) if label.startswith(LOST) else statistics.median(values)
