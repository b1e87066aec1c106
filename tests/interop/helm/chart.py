"""Renders the Helm chart without a Kubernetes cluster."""

import json
import os
import shlex
import subprocess
from dataclasses import dataclass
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


@dataclass
class Release:
    """What `helm install` would create and print."""

    objects: list[Object]
    hooks: list[Object]
    notes: str

    @staticmethod
    def render(name: str, values: Object, chart: Path = CHART) -> Release:
        release = json.loads(helm(values, "install", name, str(chart), "--dry-run=client", "--output=json"))
        objects = [it for it in yaml.safe_load_all(release["manifest"]) if it]
        return Release(objects, [yaml.safe_load(it["manifest"]) for it in release.get("hooks", [])], release["info"]["notes"])

    def all(self, kind: str) -> list[Object]:
        return [it for it in self.objects if it["kind"] == kind]

    def one(self, kind: str, name: str | None = None) -> Object:
        (found,) = (it for it in self.all(kind) if name in (None, it["metadata"]["name"]))
        return found
