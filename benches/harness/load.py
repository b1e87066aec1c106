"""Runs the load generator, `quoratectl bench`."""

import json
import os
import subprocess
import time
from dataclasses import dataclass


@dataclass
class Load:
    """A workload: requests, clients, duration and keys."""

    workload: str
    clients: int = 64
    conns: int = 16
    seconds: float = 3.0
    # Stops after this many requests; `seconds` is then only an upper bound.
    requests: int = 0
    keys: int = 10_000
    value_bytes: int = 256
    sequential: bool = False
    # Requests per second over all clients; 0 means no limit.
    rate: int = 0
    seed: int = 1


@dataclass
class Outcome:
    """The result of a run. Latencies are in milliseconds, for the slowest kind of request."""

    requests: int
    per_second: float
    p50: float
    p99: float
    longest: float
    errors: int
    # Share of one core that the load generator used. Near 1 the generator is the bottleneck, not the server.
    client_busy: float = 0.0


# Kinds of requests below this share do not determine the latency of a mix.
KIND_SHARE_MIN = 0.02


class Quoratectl:
    """Starts one `quoratectl bench` per run and reads the JSON that it prints."""

    WORKLOADS = {
        "put": ["put"],
        "get": ["get"],
        "get-serializable": ["get", "--consistency", "s"],
        "mixed": ["mixed", "--read-percent", "90"],
        "txn-cas": ["txn"],
        "range": ["range", "--range-keys", "100"],
    }

    def __init__(self, binary):
        self.binary = binary

    def run(self, endpoints, load):
        """Runs `load` on `endpoints`."""
        command = self.command(endpoints, load)
        bound = load.seconds + 60
        began, used = time.monotonic(), _children_seconds()
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=bound,
                                  stdin=subprocess.DEVNULL, check=False)
        except subprocess.TimeoutExpired as late:
            raise RuntimeError(f"the load generator did not end in {bound:.0f} s") from late
        if done.returncode != 0:
            raise RuntimeError(f"{' '.join(command)}\nfailed: {done.stderr.strip()}")
        outcome = self.outcome(json.loads(done.stdout.strip().splitlines()[-1]))
        used = _children_seconds() - used
        outcome.client_busy = used / (time.monotonic() - began)
        return outcome

    def command(self, endpoints, load):
        length = (["--total", str(load.requests)] if load.requests
                  else ["--duration", f"{int(load.seconds * 1000)}ms"])
        order = ["--sequential-keys"] if load.sequential else []
        return [
            self.binary, "--endpoints", ",".join(endpoints), "-w", "json", "bench",
            *self.WORKLOADS[load.workload], "--clients", str(load.clients),
            "--conns", str(load.conns), *length, "--key-size", "8",
            "--val-size", str(load.value_bytes), "--key-space-size", str(load.keys),
            "--rate", str(load.rate), "--seed", str(load.seed), *order,
            # Keeps the keys, so that each run reuses those of the previous one.
            "--key-prefix", "", "--keep",
        ]

    def outcome(self, report):
        kinds = [{"count": kind["requests"], "p50": kind["p50_us"] / 1000,
                  "p99": kind["p99_us"] / 1000, "max": kind["max_us"] / 1000}
                 for kind in (report["reads"], report["writes"]) if kind]
        return _outcome(kinds, report["seconds"], sum(report["errors"].values()))

    def fill(self, endpoints, keys, value_bytes):
        """Writes every key once."""
        load = Load("put", 256, 16, 1800, keys, keys, value_bytes, sequential=True)
        return self.run(endpoints, load)


def _children_seconds():
    """CPU time of terminated child processes. Servers are still running, so this is the load generators."""
    times = os.times()
    return times.children_user + times.children_system


def _outcome(kinds, seconds, errors):
    requests = sum(kind["count"] for kind in kinds)

    def worst(name):
        counted = [kind[name] for kind in kinds if kind["count"] >= KIND_SHARE_MIN * requests]
        return max(counted, default=0.0)

    return Outcome(requests, requests / seconds, worst("p50"), worst("p99"), worst("max"), errors)
