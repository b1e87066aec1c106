"""Renders the Helm chart, and runs its containers as processes.

This stands in for Kubernetes: a volume is a directory, and each port of a pod is a free port on the loopback interface.
Commands, arguments and variables are the rendered ones, with only paths and addresses replaced.
"""

import json
import os
import random
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import yaml

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
CHART = DEPLOY / "helm/quorate"
NAMESPACE = "shop"
TIMEOUT_SECONDS = 180

Object = dict[str, Any]


class CommandError(Exception):
    """A program has failed. The message has its output."""


def run(command: list[str], env: dict[str, str] | None = None, cwd: Path | None = None, stdin: str = "") -> str:
    """Runs a program to its end, and returns its standard output. By default, it inherits only PATH."""
    env = env or {"PATH": os.environ["PATH"]}
    done = subprocess.run(
        command, env=env, cwd=cwd, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    if done.returncode != 0:
        raise CommandError(f"{shlex.join(command)}\n{done.stdout}{done.stderr}")
    return done.stdout


def helm(values: Object, *arguments: str) -> str:
    """Runs helm with `values`, and without access to any Kubernetes cluster."""
    env = {"PATH": os.environ["PATH"], "KUBECONFIG": os.devnull}
    return run(["helm", *arguments, f"--namespace={NAMESPACE}", "--values=-"], env, stdin=json.dumps(values))


def until(what: str, condition: Callable[[], object]) -> None:
    """Polls until `condition` is true. A failed command or connection counts as false."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    failure = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (CommandError, HTTPException, OSError) as error:
            failure = error
        time.sleep(0.1)
    raise TimeoutError(f"expected that {what}") from failure


@dataclass
class Release:
    """What `helm install` would create and print."""

    objects: list[Object]
    hooks: list[Object]
    notes: str

    @staticmethod
    def render(name: str, values: Object, chart: Path = CHART) -> "Release":
        release = json.loads(helm(values, "install", name, str(chart), "--dry-run=client", "--output=json"))
        objects = [it for it in yaml.safe_load_all(release["manifest"]) if it]
        return Release(objects, [yaml.safe_load(it["manifest"]) for it in release.get("hooks", [])], release["info"]["notes"])

    def all(self, kind: str) -> list[Object]:
        return [it for it in self.objects if it["kind"] == kind]

    def one(self, kind: str, name: str | None = None) -> Object:
        (found,) = (it for it in self.all(kind) if name in (None, it["metadata"]["name"]))
        return found


@dataclass
class Pod:
    """A pod with one container, translated for this machine."""

    container: Object
    command: list[str]
    env: dict[str, str]
    translate: Callable[[str], str]

    def exec(self, *command: str) -> str:
        """Runs a command with the variables and volumes of the container, like `kubectl exec`."""
        return run([self.translate(word) for word in command], self.env)


class Kubelet:
    """Runs the pods of the StatefulSet `name` and of its jobs, with all files below `root`."""

    def __init__(self, root: Path, name: str) -> None:
        self.root = root
        self.name = name
        self.pods: dict[str, Pod] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.ports: dict[tuple[str, int], int] = {}

    def port(self, pod: str, number: int) -> int:
        """The local port for a port of a pod. It is outside the range of ephemeral ports, so that it stays free."""
        while (pod, number) not in self.ports:
            candidate = random.randrange(20000, 30000)
            with socket.socket() as probe:
                try:
                    probe.bind(("127.0.0.1", candidate))
                except OSError:
                    continue
            if candidate not in self.ports.values():
                self.ports[pod, number] = candidate
        return self.ports[pod, number]

    def address(self, pod: str, host: str, number: int) -> str:
        """Resolves an address as `pod` would. The client service always chooses the first member."""
        suffix = rf"(?:\.{NAMESPACE}\.svc)?"
        if member := re.fullmatch(rf"(({self.name}(?:-replica)?)-\d)\.\2{suffix}", host):
            pod = member[1]
        elif re.fullmatch(f"{self.name}-client{suffix}", host):
            pod = f"{self.name}-0"
        else:
            assert host in ("0.0.0.0", "localhost", "minio"), f"{host} would not resolve"
            pod = host if host == "minio" else pod
        return f"127.0.0.1:{self.port(pod, number)}"

    def volume(self, pod: str, volume: Object) -> Path:
        """The directory of a volume. Secrets and config maps must exist."""
        if "secret" in volume:
            return (self.root / "secrets" / volume["secret"]["secretName"]).resolve(strict=True)
        if "configMap" in volume:
            return (self.root / "configmaps" / volume["configMap"]["name"]).resolve(strict=True)
        claim = volume.get("persistentVolumeClaim")
        path = self.root / "claims" / claim["claimName"] if claim else self.root / "empty" / pod / volume["name"]
        path.mkdir(parents=True, exist_ok=True)
        return path

    def create(self, name: str, workload: Object) -> Pod:
        """Translates the pod template of `workload`, without starting it."""
        spec = workload["spec"]["template"]["spec"]
        (container,) = spec["containers"]
        claims = [it["metadata"]["name"] for it in workload["spec"].get("volumeClaimTemplates", [])]
        volumes = [{"name": it, "persistentVolumeClaim": {"claimName": f"{it}-{name}"}} for it in claims]
        paths = {it["name"]: self.volume(name, it) for it in volumes + spec.get("volumes", [])}
        mounts = {it["mountPath"]: paths[it["name"]] for it in container.get("volumeMounts", [])}

        def mounted(path: re.Match[str]) -> str:
            for mount, directory in mounts.items():
                if Path(path[0]).is_relative_to(mount):
                    return str(directory / Path(path[0]).relative_to(mount))
            raise AssertionError(f"{path[0]} is on no volume of {name}")

        def translate(text: str) -> str:
            text = re.sub(r"\$\((\w+)\)", lambda it: env[it[1]], text)
            address = r"(?:(?<=://)|(?<=^--listen-metrics=))([\w.-]+):(\d+)"
            text = re.sub(address, lambda it: self.address(name, it[1], int(it[2])), text)
            return re.sub(r"(?:^|(?<==))/.*", mounted, text)

        env = {"PATH": os.environ["PATH"]}
        for source in container.get("envFrom", []):
            secret = self.root / "secrets" / source["secretRef"]["name"]
            env |= {entry.name: entry.read_text() for entry in secret.iterdir()}
        for variable in container.get("env", []):
            if "value" in variable:
                env[variable["name"]] = translate(variable["value"])
            else:
                assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name", variable
                env[variable["name"]] = name
        command = [translate(word) for word in container["command"] + container["args"]]
        self.pods[name] = Pod(container, command, env, translate)
        return self.pods[name]

    def spawn(self, name: str, command: list[str], env: dict[str, str]) -> None:
        assert name not in self.processes, f"{name} is running"
        with (self.root / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, env=env, cwd=self.root, stdout=log, stderr=log)

    def start(self, name: str, workload: Object) -> None:
        pod = self.create(name, workload)
        self.spawn(name, pod.command, pod.env)

    def complete(self, name: str, job: Object) -> str:
        """Runs the pod of a job to its end."""
        pod = self.create(name, job)
        return run(pod.command, pod.env)

    def stop(self, name: str) -> None:
        """Stops a pod with SIGTERM."""
        self.processes[name].terminate()
        self.processes[name].wait(TIMEOUT_SECONDS)
        del self.processes[name]

    def kill_all(self) -> None:
        while self.processes:
            _, process = self.processes.popitem()
            process.kill()
            process.wait()

    def passes(self, name: str, probe: str) -> bool:
        """Whether the pod passes a probe, such as `readinessProbe`."""
        assert self.processes[name].poll() is None, f"{name} has exited"
        container = self.pods[name].container
        request = container[probe]["httpGet"]
        (number,) = (it["containerPort"] for it in container["ports"] if it["name"] == request["port"])
        connection = HTTPConnection("127.0.0.1", self.port(name, number), timeout=TIMEOUT_SECONDS)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        finally:
            connection.close()

    def await_probe(self, probe: str, *names: str) -> None:
        until(f"{names} pass the {probe}", lambda: all(self.passes(name, probe) for name in names))

    def follow(self, notes: str, word: str) -> None:
        """Runs the commands of the chart's notes that contain `word`."""
        commands = [shlex.split(line) for line in notes.splitlines() if line.startswith("  ") and word in line]
        assert commands, f"no command with {word}:\n{notes}"
        for command in commands:
            match command:
                case ["quoratectl", *_]:
                    run(command, cwd=self.root)
                case ["kubectl", _, "exec", pod, "--", *rest]:
                    self.pods[pod].exec(*rest)
                case ["kubectl", _, "create", "secret", "generic", secret, source]:
                    shutil.copytree(self.root / source.removeprefix("--from-file="), self.root / "secrets" / secret)
                case _:
                    raise AssertionError(f"unknown command: {command}")

    def write(self, path: str, text: str) -> None:
        """Creates a file below the root, such as the entry of a secret."""
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def logs(self) -> str:
        """The end of each pod's log."""
        return "".join(f"\n--- {log.name}\n{log.read_text()[-3000:]}" for log in sorted(self.root.glob("*.log")))


@contextmanager
def kubelet_for(name: str) -> Iterator[Kubelet]:
    """A kubelet in a temporary directory. After a failure, it prints the logs of its pods."""
    with tempfile.TemporaryDirectory() as root:
        kubelet = Kubelet(Path(root), name)
        try:
            yield kubelet
        except Exception:
            print(kubelet.logs(), file=sys.stderr)
            raise
        finally:
            kubelet.kill_all()
