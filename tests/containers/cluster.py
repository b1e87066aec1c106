"""Observes and disturbs the Kubernetes of kubernetes.sh, and the release `quorate` in its default namespace."""

import json
import re
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from ipaddress import ip_network
from pathlib import Path
from tempfile import TemporaryFile

from support import REPOSITORY, TIMEOUT_SECONDS, CommandError, Object, shell, until

KUBERNETES = REPOSITORY / "tests/containers/kubernetes.sh"
VOTERS = "app.kubernetes.io/component=member"
# Each pod of a rollout takes about 40 s to become ready.
ROLLOUT_TIMEOUT_SECONDS = 330


def get(what: str) -> Object:
    return json.loads(shell(f"kubectl get {what} --output=json"))


def pods(selector: str = VOTERS) -> dict[str, Object]:
    return {it["metadata"]["name"]: it for it in get(f"pods --selector={selector}")["items"]}


def pod_ids() -> set[str]:
    """The ids of the voters' pods, which change when a pod is replaced."""
    return {it["metadata"]["uid"] for it in pods().values()}


def nodes() -> list[str]:
    return [it["metadata"]["name"] for it in get("nodes")["items"]]


def node_of(pod: str) -> str:
    return get(f"pod/{pod}")["spec"]["nodeName"]


def add_nodes(count: int) -> None:
    """Boots nodes until there are `count`."""
    for _ in range(count - len(nodes())):
        shell(f"{KUBERNETES} add")


def is_ready(pod: Object) -> bool:
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def await_running(*names: str, selector: str = VOTERS) -> None:
    def is_running(pod: Object) -> bool:
        return any("running" in it["state"] for it in pod["status"].get("containerStatuses", []))

    until(f"{names} run", lambda: set(names) <= {name for name, pod in pods(selector).items() if is_running(pod)})


def await_rollout(workload: str = "statefulset/quorate") -> None:
    shell(f"kubectl rollout status {workload} --timeout={ROLLOUT_TIMEOUT_SECONDS}s")


@contextmanager
def cordoned(node: str) -> Iterator[None]:
    """Keeps new pods off `node`. A pod whose volume is there stays pending."""
    shell(f"kubectl cordon {node}")
    try:
        yield
    finally:
        shell(f"kubectl uncordon {node}")


@contextmanager
def stopped(pod: str) -> Iterator[None]:
    """Keeps a member from running."""
    with cordoned(node_of(pod)):
        shell(f"kubectl delete pod {pod}")
        yield


def drain(node: str) -> None:
    """Evicts the pods of `node` as soon as their disruption budget allows it, and lets them return."""
    with cordoned(node):
        shell(f"kubectl drain {node} --timeout={TIMEOUT_SECONDS}s")


def on_all_nodes(command: str) -> None:
    for node in nodes():
        shell(f"{KUBERNETES} on {node} {command}")


def cache_outdated_lookups(pod: str) -> None:
    """Makes DNS cache the current address of `pod`, and that the free addresses of its node have no name.

    So it is when the next process of the pod calls before Kubernetes has published its address, as on a fast node.
    """
    for address in ip_network(f"{resolve(pod)}/24", strict=False).hosts():
        socket.getnameinfo((str(address), 0), 0)


def resolve(pod: str) -> str | None:
    """The address that DNS has for `pod`."""
    with suppress(socket.gaierror):
        return socket.gethostbyname(f"{pod}.quorate.default.svc.cluster.local.")
    return None


@contextmanager
def ready_counts() -> Iterator[list[int]]:
    """Yields a growing list with the number of ready voters after each change of a pod."""
    current = pods()
    counts = [sum(map(is_ready, current.values()))]
    path = f"/api/v1/namespaces/default/pods?watch=true&labelSelector={VOTERS}"
    watch = subprocess.Popen(["kubectl", "get", "--raw", path], stdout=subprocess.PIPE)

    def record() -> None:
        for line in watch.stdout:
            pod = json.loads(line)["object"]
            current[pod["metadata"]["name"]] = pod
            counts.append(sum(map(is_ready, current.values())))

    with watch:
        thread = threading.Thread(target=record)
        thread.start()
        try:
            yield counts
        finally:
            watch.kill()
            thread.join()


@contextmanager
def steady_puts(node: str) -> Iterator[list[CommandError | None]]:
    """Puts one key after another through the client service, from `node`. Yields a growing list of the outcomes."""
    certs = Path("certs/quorate-client").resolve()
    put = (
        f"{KUBERNETES} on {node} quoratectl --endpoints=https://quorate-client.default.svc:2379 "
        f"--cacert={certs}/ca.crt --cert={certs}/tls.crt --key={certs}/tls.key put steady 1"
    )
    outcomes: list[CommandError | None] = []
    is_done = threading.Event()

    def write() -> None:
        while not is_done.wait(0.05):
            try:
                shell(put)
                outcomes.append(None)
            except CommandError as error:
                outcomes.append(error)

    # kube-proxy learns of ready pods a moment after they are reported.
    until("the service has endpoints", lambda: shell(put))
    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield outcomes
    finally:
        is_done.set()
        thread.join()


@contextmanager
def logs_across_restart() -> Iterator[list[str]]:
    """Yields a list that receives, at the end, what the voters' pods and their replacements have logged meanwhile."""
    since = datetime.now(UTC).strftime("%FT%TZ")
    command = f"kubectl logs --selector={VOTERS} --prefix --tail=-1 --since-time={since}"
    lines: list[str] = []
    with TemporaryFile("a+") as file, subprocess.Popen([*command.split(), "--follow"], stdout=file) as follower:
        try:
            yield lines
            # It exits with the last of the old pods.
            assert follower.wait(TIMEOUT_SECONDS) == 0
        finally:
            follower.kill()
        file.seek(0)
        lines += file.read().splitlines() + shell(command).splitlines()


def process_of(pod: str) -> Path | None:
    """The directory in /proc of the member in `pod`. The sandbox sees the processes of all nodes."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cmdline").read_text().startswith(f"quorate\0--name={pod}\0"):
                return process
    return None


def replace_pod(pod: str) -> tuple[float, str]:
    """Deletes `pod`. As soon as its next process runs, returns the monotonic time and the new address."""
    old = process_of(pod)
    shell(f"kubectl delete pod {pod} --wait=false")
    new = until(f"{pod} has a new process", lambda: (it := process_of(pod)) != old and it, interval_seconds=0.02)
    started_at = time.monotonic()
    # Kubernetes reports the address up to a second later.
    return started_at, re.findall(r"(10\.244\.\S+)\s+/32 host", (new / "net/fib_trie").read_text())[0]


def describe() -> str:
    """The state of all pods and the end of their logs."""
    return shell(
        """kubectl get nodes,pods,pvc --output=wide
        kubectl events --types=Warning | tail
        for pod in $(kubectl get pods --output=name); do
            timeout 5 kubectl logs "$pod" --all-containers --prefix --tail=20 2>&1 || true
        done"""
    )
