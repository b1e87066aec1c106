"""Measures administrative operations: backup, restore, joining a cluster, migration."""

import os
import shutil
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, contextmanager

from . import table
from .server import Cluster

LABELS = {
    "save": "snapshot save, s",
    "save memory": "additional memory of the member at most, MiB",
    "file": "size of the file, MiB",
    "restore": "snapshot restore, s",
    "start": "then start to first linearizable read, s",
    "join": "a second member joins, until it answers reads, s",
    "migrate": "copied to the other one with `quoratectl migrate`, s",
}


def measure(bench, side, say):
    """Measures all operations on one member with many keys."""
    options = bench.options
    flags = ["--quota-backend-bytes", str(8 << 30), *options.flag]
    scratch = tempfile.mkdtemp(prefix="compare-operate-")
    path = os.path.join(scratch, "snapshot.db")
    found = {}

    def timed(name, action):
        began = time.monotonic()
        result = action()
        found[name] = time.monotonic() - began
        say(f"{cluster.name}: {LABELS[name]}: {found[name]:.2f}")
        return result

    try:
        with bench.cluster(side, 1, flags) as cluster:
            say(f"{cluster.name}: loading {options.keys} keys")
            bench.generator.fill(cluster.endpoints, options.keys, options.value_bytes)
            time.sleep(options.rest)
            with Peak(cluster) as peak:
                timed("save", lambda: ctl(options, cluster, "snapshot", "save", path))
            found["save memory"] = peak.rise_mib
            found["file"] = os.path.getsize(path) / (1 << 20)
            other = bench.cluster("A" if side == "B" else "B", 1, flags)
            with other:
                timed("migrate", lambda: ctl(options, other, "migrate", "--once", "--from", cluster.endpoints[0]))
            with ExitStack() as stack:
                timed("join", lambda: stack.enter_context(join(options, cluster)))
        with_restored(bench, side, flags, path, timed)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    return found


def ctl(options, cluster, *words):
    """Runs quoratectl on a cluster, with etcdctl's commands."""
    command = [options.ctl, "--endpoints", cluster.endpoints[0], "--command-timeout=600s", *words]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


@contextmanager
def join(options, cluster):
    """Adds a member and waits until it has caught up. It runs until the end of the block."""
    new = Cluster(cluster.name, cluster.binary, 1, cluster.flags)
    url = f"http://127.0.0.1:{new.peers[0]}"
    ctl(options, cluster, "member", "add", "new", f"--peer-urls={url}")
    first = ",".join(f"m{number}=http://127.0.0.1:{port}" for number, port in enumerate(cluster.peers, 1))
    # If a flag is repeated, the last value applies.
    new.flags += ["--name", "new", "--initial-cluster", f"{first},new={url}",
                  "--initial-cluster-state", "existing"]
    try:
        new.start(seconds=1800)
        yield
    finally:
        new.__exit__()


def with_restored(bench, side, flags, path, timed):
    """Starts a new member on the restored file."""
    options = bench.options
    restored = bench.cluster(side, 1, flags)
    program = [options.ctl] if side == "A" else [options.etcdutl]
    peer = f"http://127.0.0.1:{restored.peers[0]}"
    command = [*program, "snapshot", "restore", path, "--name=m1", f"--initial-cluster=m1={peer}",
               f"--initial-advertise-peer-urls={peer}",
               "--data-dir", os.path.join(restored.directory, "m1")]
    timed("restore", lambda: subprocess.run(command, check=True, stdout=subprocess.DEVNULL,
                                            stderr=subprocess.DEVNULL))
    timed("start", restored.__enter__)
    restored.__exit__()


class Peak:
    """Measures how much the memory of a cluster grows at most."""

    def __init__(self, cluster):
        self.cluster, self.is_over = cluster, False
        self.before = self.highest = cluster.rss_mib()
        self.thread = threading.Thread(target=self.watch)

    def watch(self):
        """Samples the memory repeatedly."""
        while not self.is_over:
            self.highest = max(self.highest, self.cluster.rss_mib())
            time.sleep(0.01)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_over = True
        self.thread.join()

    @property
    def rise_mib(self):
        """The maximum above the initial value."""
        return self.highest - self.before


def publish(bench, results):
    """Publishes a table with one row per figure."""
    columns = ["", *("Quorate" if side == "A" else "etcd" for side in results)]
    rows = [[label, *(result[name] for result in results.values())]
            for name, label in LABELS.items()]
    options = bench.options
    caption = bench.caption(f"{options.keys} keys of 8 bytes with values of {options.value_bytes} "
                            "bytes, one member, both programs on one machine")
    table.publish("operate", caption, table.markdown(columns, rows), {"sides": results}, options)
