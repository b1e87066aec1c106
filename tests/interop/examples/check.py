"""Starts each example with the command in its header, and checks its behaviour. tests/interop/examples.sh runs this:

check.py QUORATECTL ENDPOINTS LANGUAGE...
"""

import base64
import contextlib
import json
import os
import queue
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

from network import Delay, Network, spawn

QUORATECTL, ENDPOINTS, *LANGUAGES = sys.argv[1:]
MEMBERS = ENDPOINTS.replace("http://", "").split(",")
SOURCES = {"go": "go/{}/main.go", "python": "python/{}.py", "rust": "rust/{}.rs"}
# Only a failing check waits this long. The first line of output may take longer, because the command compiles.
WAIT_SECONDS, BUILD_SECONDS = 60, 900
# Of the examples' leases.
TTL_SECONDS = 5
# The exit code of a failed `--wait`.
EXIT_NOT_APPLIED = 78


class Example:
    """A running example, in a process group of its own together with the tool that started it."""

    def __init__(self, language: str, name: str, network: Network) -> None:
        source = Path("examples", SOURCES[language].format(name)).read_text()
        [self.command] = re.findall(r"^(?://!?)?\s+((?:go|uv|cargo) run .*)$", source, re.MULTILINE)
        self.output: list[str] = []
        self._lines: queue.Queue[str | None] = queue.Queue()
        self._read = 0
        self._process = subprocess.Popen(
            self.command.split(),
            env={**os.environ, "QUORATE_ENDPOINTS": network.endpoints},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        started.append(self)
        spawn(self._collect)

    def _collect(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            self.output.append(line.rstrip())
            self._lines.put(line.rstrip())
        self._lines.put(None)

    def expect(self, pattern: str) -> re.Match[str]:
        """Waits for the next line that matches."""
        deadline = time.monotonic() + (WAIT_SECONDS if self._read else BUILD_SECONDS)
        with contextlib.suppress(queue.Empty):
            while (line := self._lines.get(timeout=max(0, deadline - time.monotonic()))) is not None:
                self._read += 1
                if match := re.search(pattern, line):
                    return match
        raise AssertionError(f"`{self.command}` did not print {pattern!r}")

    def wait(self) -> int:
        """Waits for the end of the output, and returns the exit code."""
        code = self._process.wait(WAIT_SECONDS)
        while self._lines.get(timeout=WAIT_SECONDS) is not None:
            pass
        return code

    def printed(self, pattern: str) -> list[str]:
        return [line for line in self.output if re.search(pattern, line)]

    def send(self, number: signal.Signals) -> None:
        if self._process.returncode is None:
            os.killpg(self._process.pid, number)

    def kill(self) -> None:
        self.send(signal.SIGKILL)
        self._process.wait()


started: list[Example] = []


def ctl(*arguments: str, stdin: str = "", endpoints: str = ENDPOINTS) -> str:
    command = [QUORATECTL, f"--endpoints={endpoints}", f"--command-timeout={WAIT_SECONDS}s", *arguments]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def candidate_tokens() -> list[int]:
    kvs = json.loads(ctl("get", "--prefix", "/elections/reports/", "-w", "json")).get("kvs", [])
    # quorate-client briefly writes the key `term`, which is not a candidate.
    return [kv["create_revision"] for kv in kvs if not base64.b64decode(kv["key"]).endswith(b"/term")]


def join_election(language: str, network: Network) -> tuple[Example, int]:
    """Starts a candidate, waits until it is in the queue, and returns it with its future token."""
    before = set(candidate_tokens())
    candidate = Example(language, "leader_election", network)
    candidate.expect("^campaigning$")
    deadline = time.monotonic() + WAIT_SECONDS
    while not (new := set(candidate_tokens()) - before):
        assert time.monotonic() < deadline, "the candidate did not create its key"
    return candidate, new.pop()


def increments_count_once(language: str) -> None:
    ctl("del", "/counters/visits")
    Example(language, "grpc_client", Network(MEMBERS)).expect("^visits: 1$")

    # Another client writes between the example's read and its write.
    network = Network(MEMBERS)
    ctl("put", "/counters/visits", "4710")
    network.delay = delay = Delay(b"4711")
    example = Example(language, "grpc_client", network)
    delay.request.get(timeout=WAIT_SECONDS)
    ctl("put", "/counters/visits", "4720")
    delay.release.set()
    example.expect("^visits: 4721$")
    assert example.wait() == 0

    # The write takes effect, but its response is lost. The example repeats it with the same request id.
    network.delay = delay = Delay(b"4722", drops_response=True)
    delay.release.set()
    example = Example(language, "grpc_client", network)
    example.expect("^visits: 4722$")
    assert example.wait() == 0
    assert ctl("get", "/counters/visits", "--print-value-only") == "4722"

    # The member hangs when it gets the write.
    network.delay = Delay(b"4723")
    Example(language, "grpc_client", network).expect("^visits: 4723$")

    ctl("put", "/counters/visits", "many")
    example = Example(language, "grpc_client", network)
    example.expect("not a number")
    assert example.wait() != 0


def configuration_follows_changes(language: str) -> None:
    ctl("del", "--prefix", "/app/")
    ctl("put", "/app/color", "red")
    network = Network(MEMBERS)
    example = Example(language, "configuration", network)
    previous = ""

    def expect(settings: str) -> None:
        nonlocal previous
        # An example may read the same settings again when it reconnects.
        while (printed := example.expect("^color=.*")[0]) == previous:
            pass
        assert printed == settings, f"{printed} instead of {settings}"
        previous = settings

    expect("color=red workers=1")
    ctl("put", "/app0", "outside of the prefix")
    ctl("txn", stdin="\nput /app/color green\nput /app/workers 8\n\n\n")
    expect("color=green workers=8")
    ctl("put", "/app/workers", "many")
    example.expect("keeping the previous settings")
    ctl("del", "/app/workers")
    expect("color=green workers=1")

    network.cut(network.last_used)
    ctl("put", "/app/workers", "2")
    expect("color=green workers=2")

    # After the compaction, only a new read can reveal the deletion.
    network.cut()
    ctl("del", "/app/color")
    ctl("put", "/app/workers", "3")
    revision = json.loads(ctl("put", "/app0", "", "-w", "json"))["header"]["revision"]
    ctl("compaction", str(revision))
    for member in MEMBERS:
        ctl("get", "/app0", endpoints=member)  # Waits until this member has applied the compaction.
    network.heal()
    expect("color=blue workers=3")
    ctl("put", "/app/workers", "4")
    expect("color=blue workers=4")

    # The member hangs, which only a probe can reveal.
    network.hang(network.last_used)
    ctl("put", "/app/workers", "5")
    expect("color=blue workers=5")


def configuration_is_reported(language: str) -> None:
    def reporters() -> list[dict]:
        command = [QUORATECTL, f"--endpoints={ENDPOINTS}", "rollout", "/app/", "-w", "json"]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)["reporters"]

    def await_status(status: str) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while (found := [it["status"] for it in reporters()]) != [status]:
            assert time.monotonic() < deadline, f"{found} instead of {status}"

    def put(key: str, value: str) -> int:
        command = [QUORATECTL, f"--endpoints={ENDPOINTS}", "put", key, value, "--wait"]
        return subprocess.run(command, capture_output=True, check=False).returncode

    def start(status: str) -> Example:
        example = Example(language, "configuration", network)
        example.expect("^color=|keeping the previous settings")
        await_status(status)
        return example

    ctl("del", "--prefix", "/app/")
    ctl("del", "--prefix", "quorate-reports:")
    network = Network(MEMBERS)
    example = start("current")
    assert put("/app/workers", "8") == 0
    example.expect("workers=8")
    [good] = reporters()
    assert put("/app/workers", "many") == EXIT_NOT_APPLIED
    [bad] = reporters()
    assert (bad["status"], bad["revision"]) == ("rejected", good["revision"]) and "many" in bad["error"], bad

    # A rejection outlasts an orderly stop.
    example.send(signal.SIGINT)
    example.wait()
    assert [it["status"] for it in reporters()] == ["gone"]
    example = start("rejected")
    ctl("del", "/app/workers")
    await_status("current")

    # The report returns after the loss of its lease, and moves to another member.
    [alive] = json.loads(ctl("get", "--prefix", "quorate-reports:", "--limit=1", "-w", "json"))["kvs"]
    ctl("lease", "revoke", f"{alive['lease']:x}")
    await_status("current")
    network.cut(network.last_used)
    assert put("/app/color", "red") == 0

    example.send(signal.SIGINT)
    example.wait()
    assert ctl("get", "--prefix", "quorate-reports:") == ""


def paused_leader_is_fenced(language: str) -> None:
    network = Network(MEMBERS)
    leader, token = join_election(language, network)
    leader.expect(f"^leading with token {token}$")
    leader.expect("^wrote report")
    # The examples of all languages take part in the same election.
    successor, next_token = join_election(LANGUAGES[LANGUAGES.index(language) - 1], Network(MEMBERS))

    # With one report a second, the leader outlasts its TTL after it has lost its member.
    network.cut(network.last_used)
    last = len(leader.printed("report")) + TTL_SECONDS + 1
    while int(leader.expect(r"^wrote report (\d+)")[1]) < last:
        pass
    assert not successor.printed("^leading")

    # The leader is paused while a write is on its way, and the write arrives after the successor's.
    network.delay = delay = Delay(b"/reports/latest")
    [late_report] = re.findall(rb"report \d+", delay.request.get(timeout=WAIT_SECONDS))
    leader.send(signal.SIGSTOP)
    successor.expect(f"^leading with token {next_token}$")
    successor.expect("^wrote report")
    delay.release.set()
    # After gRPC's five bytes, the TxnResponse has only its header: `succeeded` is false, and nothing was executed.
    response = delay.response.get(timeout=WAIT_SECONDS)[5:]
    assert len(response) == 2 + response[1], f"the late write was accepted: {response!r}"
    assert ctl("get", "/reports/latest", "--print-value-only").endswith(f"token {next_token}")
    leader.send(signal.SIGCONT)
    leader.expect("stopped: ")
    assert leader.wait() != 0
    assert not leader.printed(f"^wrote {late_report.decode()}$")

    successor.send(signal.SIGINT)
    successor.wait()
    assert not successor.printed("stopped: ")
    assert not candidate_tokens(), "Ctrl-C did not hand over"


def disconnected_leader_stops(language: str) -> None:
    predecessor, _ = join_election(language, Network(MEMBERS))
    predecessor.expect("^wrote report")
    network = Network(MEMBERS)
    leader, _ = join_election(language, network)
    # A candidate that waits survives the loss of its member, too.
    network.cut(network.last_used)
    predecessor.send(signal.SIGTERM)
    leader.expect("^wrote report")

    network.cut()
    leader.expect("stopped: .*lease")
    assert leader.wait() != 0


def main() -> None:
    # Ends the examples if the run is stopped.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    checks = increments_count_once, configuration_follows_changes, paused_leader_is_fenced, disconnected_leader_stops
    for check in (*checks, configuration_is_reported):
        for language in LANGUAGES:
            # The crate's own tests cover its reports.
            if check is configuration_is_reported and language == "rust":
                continue
            name, began = f"interop examples: {language}: {check.__name__}", time.monotonic()
            try:
                check(language)
            except BaseException:
                print(f"{name}: FAILED", file=sys.stderr)
                for example in started:
                    print(f"$ {example.command}", *example.output, sep="\n", file=sys.stderr)
                raise
            finally:
                while started:
                    started.pop().kill()
            print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
