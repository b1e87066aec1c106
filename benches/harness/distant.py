"""Clusters with a slow network and slow disks."""

import ctypes
import functools
import os
import signal
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Container
from pathlib import Path
from typing import Self

from .grpc import Client
from .server import Cluster, free_ports, is_leader, metric

SO_ATTACH_FILTER = 26
SYS_PIDFD_GETFD = 438


@functools.cache
def build_tools() -> tempfile.TemporaryDirectory:
    """Compiles the C programs into a directory that is removed at exit."""
    directory = tempfile.TemporaryDirectory(prefix="distance-")
    for name in ("slow_disk", "slow_link"):
        source = Path(__file__).with_name(f"{name}.c")
        program = Path(directory.name, name)
        subprocess.run(["cc", "-std=gnu23", "-O2", "-Wall", "-Wextra", "-o", program, source], check=True)
    return directory


def drop_packets(pid: int) -> None:
    """Makes the sockets of the suspended child `pid` drop all packets that arrive. Unlike a firewall, it needs no root."""
    # A classic BPF program of one instruction: return 0.
    instruction = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))
    program = struct.pack("HP", 1, ctypes.addressof(instruction))
    syscall = ctypes.CDLL(None, use_errno=True).syscall
    with open(os.pidfd_open(pid), "rb") as process:
        for path in Path(f"/proc/{pid}/fd").iterdir():
            if not os.readlink(path).startswith("socket:"):
                continue
            copy = syscall(SYS_PIDFD_GETFD, process.fileno(), int(path.name), 0)
            if copy < 0:
                raise OSError(ctypes.get_errno(), "pidfd_getfd")
            with socket.socket(fileno=copy) as shared:
                shared.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


class DistantCluster(Cluster):
    """A cluster with optional delays. Entering its context does not start it."""

    def __init__(self, name: str, binary: str, members: int) -> None:
        super().__init__(name, binary, members)
        self.members = range(members)
        self.proxies: list[subprocess.Popen] = []
        self.redis_endpoints: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # A graceful stop would wait for slow disks and suspended members.
        self.stop(kill=True)
        for proxy in self.proxies:
            proxy.communicate()
        super().__exit__()

    def program(self, member: int) -> list[str]:
        command = [self.binary]
        if self._delay_file(member).exists():
            command = [f"{build_tools().name}/slow_disk", str(self._delay_file(member)), *command]
        if self.redis_endpoints:
            command.append(f"--quorate-redis-urls=redis://{self.redis_endpoints[member]}")
        return command

    def enable_redis(self) -> None:
        """Enables the Redis API if the server has one. Call it before the start."""
        if b"--quorate-redis-urls" in subprocess.run([self.binary, "--help"], capture_output=True, check=False).stdout:
            self.redis_endpoints = [f"127.0.0.1:{port}" for port in free_ports(len(self.members))]

    def add_proxies(self, round_trip_ms: float) -> None:
        """Puts a proxy in front of each peer port. Call it before the start."""
        self.advertised_peers = free_ports(len(self.members))
        for listen, target in zip(self.advertised_peers, self.peers):
            command = [f"{build_tools().name}/slow_link", str(round(round_trip_ms * 1e6 / 2)), str(listen), str(target)]
            self.proxies.append(subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0))

    def reset_connections(self, member: int) -> None:
        """Resets all connections to a member's peer port."""
        control = self.proxies[member].stdin
        assert control
        control.write(b"\n")

    def unplug(self, member: int) -> None:
        """Lets a member vanish as if its machine had lost power: it sends nothing, and its kernel answers nothing."""
        process = self.processes[member]
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)
        drop_packets(process.pid)

    def delay_flushes(self, delay_ms: float, slow: Container[int]) -> None:
        """Delays the flushes of the `slow` members only. The first call must precede the start."""
        for member in self.members:
            # Does not truncate the file, because it is read concurrently.
            with open(os.open(self._delay_file(member), os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
                file.write(struct.pack("q", round(delay_ms * 1e6) if member in slow else 0))

    def _delay_file(self, member: int) -> Path:
        return Path(self.directory, f"m{member + 1}.delay")

    def leader_first(self) -> list[int]:
        """All members, starting with the leader. Waits until there is exactly one."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            leading = [is_leader(endpoint) for endpoint in self.endpoints]
            if sum(leading) == 1:
                return sorted(self.members, key=lambda member: not leading[member])
            time.sleep(0.2)
        raise RuntimeError(f"{self.name} has no leader; its log ends with:\n{self.log_end()}")

    def term(self) -> int:
        """The highest Raft term of the running members."""
        terms = []
        for endpoint, process in zip(self.endpoints, self.processes):
            if process.poll() is None:
                with Client(endpoint, 30) as client:
                    terms.append(client.call("/etcdserverpb.Maintenance/Status", b"").get(6, 0))
        return max(terms)

    def leader_changes(self) -> int:
        """The highest number of leader changes that a member has seen."""
        return int(max(metric(endpoint, "etcd_server_leader_changes_seen_total") for endpoint in self.endpoints))
