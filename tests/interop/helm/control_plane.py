"""Runs Kubernetes' API server and controllers on the loopback interface, with one simulated node.

The node starts each pod with `Kubelet`, and reports the results of its probes and its exit code. There is no scheduler,
and claims stay unbound.
"""

import json
import os
import secrets
import shutil
import ssl
import threading
from contextlib import closing, suppress
from datetime import UTC, datetime
from http.client import HTTPException, HTTPSConnection

from kubelet import NAMESPACE, TIMEOUT_SECONDS, Kubelet, Object, run, until

CORE = f"/api/v1/namespaces/{NAMESPACE}"
CONTROLLERS = "statefulset,deployment,replicaset,job,garbagecollector,pvc-protection,serviceaccount"


class ControlPlane:
    """Its processes belong to `kubelet`. `env` has the variables with which helm and kubectl reach it."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.port = kubelet.port("apiserver", 443)
        self.token = secrets.token_hex()
        root = kubelet.root / "control-plane"
        self.env = {"PATH": os.environ["PATH"], "HOME": str(root), "KUBECONFIG": str(root / "config")}
        kubelet.write("control-plane/tokens.csv", f"{self.token},admin,1,system:masters\n")
        run(["quoratectl", "cert", "init", "apiserver=127.0.0.1"], cwd=root)
        ca, certificate, key = (root / "certs/apiserver" / it for it in ("ca.crt", "tls.crt", "tls.key"))
        self.tls = ssl.create_default_context(cafile=ca)
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(ca)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        kubelet.write("control-plane/config", json.dumps(config))

        client, peer = (f"http://127.0.0.1:{kubelet.port('store', it)}" for it in (2379, 2380))
        store = f"""quorate --listen-client-urls={client} --advertise-client-urls={client}
            --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"""
        kubelet.spawn("store", store.split(), self.env)
        apiserver = f"""kube-apiserver --etcd-servers={client} --secure-port={self.port} --bind-address=127.0.0.1
            --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16
            --tls-cert-file={certificate} --tls-private-key-file={key} --token-auth-file={root}/tokens.csv
            --service-account-issuer=test --service-account-key-file={certificate}
            --service-account-signing-key-file={key}"""
        kubelet.spawn("apiserver", apiserver.split(), self.env)
        namespace = {"metadata": {"name": NAMESPACE}}
        until("the API server runs", lambda: self.call("POST", "/api/v1/namespaces", namespace))
        manager = f"""kube-controller-manager --kubeconfig={root}/config --controllers={CONTROLLERS}
            --leader-elect=false --secure-port=0"""
        kubelet.spawn("controllers", manager.split(), self.env)
        until("the controllers run", lambda: self.call("GET", f"{CORE}/serviceaccounts/default"))

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        with closing(HTTPSConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS, context=self.tls)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            if response.status >= 300:
                raise HTTPException(response.read())
            return json.load(response)

    def pods(self) -> dict[str, Object]:
        return {it["metadata"]["name"]: it for it in self.call("GET", f"{CORE}/pods")["items"]}


def is_ready(pod: Object) -> bool:
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Node(threading.Thread):
    """Runs all pods until it is closed. It does not restart a container that has exited."""

    def __init__(self, api: ControlPlane, kubelet: Kubelet) -> None:
        super().__init__()
        self.api = api
        self.kubelet = kubelet
        self.closed = threading.Event()
        # The names of pods whose containers are kept from running.
        self.broken: set[str] = set()
        # The name of the newest pod of each component.
        self.newest: dict[str, str] = {}
        # For each member that was deleted, how many others were ready at that moment.
        self.remaining: list[int] = []
        self.claims: set[tuple[str, str]] = set()
        self.start()

    def close(self) -> None:
        self.closed.set()
        self.join()

    def run(self) -> None:
        while not self.closed.wait(0.5):
            pods = self.api.pods()
            self.delete_volumes()
            members = [it for it in pods.values() if it["metadata"]["labels"]["app.kubernetes.io/component"] == "member"]
            for name, pod in pods.items():
                if pod in members and "deletionTimestamp" in pod["metadata"]:
                    self.remaining.append(sum(map(is_ready, members)))
                # A controller may have deleted the pod meanwhile.
                with suppress(HTTPException):
                    self.reconcile(name, pod)

    def delete_volumes(self) -> None:
        listed = self.api.call("GET", f"{CORE}/persistentvolumeclaims")["items"]
        claims = {(it["metadata"]["name"], it["metadata"]["uid"]) for it in listed}
        for name, _ in self.claims - claims:
            shutil.rmtree(self.kubelet.root / "claims" / name, ignore_errors=True)
        self.claims = claims

    def reconcile(self, name: str, pod: Object) -> None:
        path, metadata = f"{CORE}/pods/{name}", pod["metadata"]
        is_deleted = "deletionTimestamp" in metadata
        if name in self.kubelet.processes and (is_deleted or name in self.broken):
            self.kubelet.stop(name)
        if is_deleted:
            self.api.call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}})
            return
        if "nodeName" not in pod["spec"]:
            self.api.call("POST", f"{path}/binding", {"metadata": {"name": name}, "target": {"name": "node"}})
        if name not in self.kubelet.processes and name not in self.broken:
            self.kubelet.start(name, {"spec": {"template": pod}})
            self.newest[metadata["labels"]["app.kubernetes.io/component"]] = name
        phase, ready = self.observe(name, pod["spec"])
        if (phase, ready) != (pod["status"]["phase"], is_ready(pod)):
            condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": datetime.now(UTC).isoformat()}
            self.api.call("PATCH", f"{path}/status", {"status": {"phase": phase, "conditions": [condition]}})

    def observe(self, name: str, spec: Object) -> tuple[str, bool]:
        """The phase of a pod, and whether it is ready."""
        code = self.kubelet.processes[name].poll() if name in self.kubelet.processes else 1
        if code is not None and spec["restartPolicy"] == "Never":
            return "Failed" if code else "Succeeded", False
        if code is not None or "readinessProbe" not in spec["containers"][0]:
            return "Running", code is None
        try:
            return "Running", self.kubelet.passes(name, "readinessProbe")
        except (AssertionError, HTTPException, OSError):
            return "Running", False
