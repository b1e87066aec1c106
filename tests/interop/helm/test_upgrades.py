"""Follows docs/kubernetes.md with the real Helm, API server and controllers. `tests/long.sh chart` runs it."""

import json
import shlex
import signal
import time
import unittest
from contextlib import closing

from control_plane import ControlPlane, Node, is_ready
from kubelet import CHART, DEPLOY, CommandError, kubelet_for, run, until

RELEASE_0_4_0 = "78caaeb6"


class Upgrades(unittest.TestCase):
    def test_life_of_a_release(self) -> None:
        with kubelet_for("quorate") as self.kubelet:
            self.api = ControlPlane(self.kubelet)
            with closing(Node(self.api, self.kubelet)) as self.node:
                for step in (
                    self.upgrade_from_the_old_chart,
                    self.refuse_to_delete_voters,
                    self.roll_back_a_bad_flag,
                    self.refuse_while_a_member_is_down_unless_overridden,
                    self.enlarge_volumes,
                    self.add_a_replica_and_verify_the_backup,
                    self.refuse_leftovers_of_a_restore,
                    self.restore_with_a_late_member,
                    self.survive_a_lost_majority,
                    self.shrink_and_grow,
                    self.uninstall_while_a_member_is_down,
                ):
                    print(time.strftime("%T"), step.__name__, flush=True)
                    step()

    def shell(self, line: str) -> str:
        return run(shlex.split(line), self.api.env, DEPLOY.parent)

    def upgrade(self, values: str) -> int:
        """Returns the new revision, and keeps its notes."""
        release = json.loads(self.shell(f"helm upgrade quorate {CHART} --reuse-values --output=json --set {values}"))
        self.notes = release["info"]["notes"]
        return release["version"]

    def follow(self, word: str) -> None:
        (line,) = (it for it in self.notes.splitlines() if it.startswith("  kubectl") and word in it)
        self.shell(line)

    def ctl(self, line: str, pod: str = "quorate-0") -> str:
        return self.kubelet.pods[pod].exec("quoratectl", "--dial-timeout=60s", "--command-timeout=60s", *line.split())

    def add(self, pod: str, through: str) -> None:
        line = f"member add {pod} --peer-urls=https://{pod}.quorate:2380"
        until("the cluster has been healthy for long enough", lambda: self.ctl(line, through))
        self.await_pod(pod)

    def await_pod(self, name: str, ready: bool = True) -> None:
        until(f"{name} has ready={ready}", lambda: (pod := self.api.pods().get(name)) and is_ready(pod) == ready)

    def await_rollout(self) -> None:
        self.shell("kubectl rollout status statefulset/quorate")

    def await_start(self, *names: str) -> None:
        until(f"{names} run", lambda: all(it in self.kubelet.processes for it in names))
        self.kubelet.await_probe("startupProbe", *names)

    def assert_refused(self, line: str, cause: str) -> None:
        generation = "kubectl get statefulset/quorate --output=jsonpath={.metadata.generation}"
        before = self.shell(generation)
        self.node.newest.pop("upgrade-check", None)
        with self.assertRaises(CommandError):
            self.shell(line) if line.startswith("helm") else self.upgrade(line)
        self.assertIn(cause, (self.kubelet.root / f"{self.node.newest['upgrade-check']}.log").read_text())
        self.assertEqual(self.shell(generation), before)
        if line.startswith("helm rollback"):
            self.follow("pending-rollback")

    def upgrade_from_the_old_chart(self) -> None:
        root = self.kubelet.root
        self.shell(f"git -c safe.directory=* archive --output={root}/old.tar {RELEASE_0_4_0} deploy")
        self.shell(f"tar -xf {root}/old.tar -C {root}")
        flags = "--quorate-wal-segment-bytes=4194304,--election-timeout=3000,--heartbeat-interval=300"
        install = f"helm install quorate {root}/deploy/helm/quorate --set backup.mode=continuous,extraArgs={{{flags}}}"
        notes = json.loads(self.shell(f"{install} --dry-run=client --output=json"))["info"]["notes"]
        self.kubelet.follow(notes, "cert init")
        self.kubelet.follow(notes, "create secret")
        self.shell(install)
        self.await_start("quorate-0", "quorate-1", "quorate-2")
        self.kubelet.follow(notes, "member init")
        self.await_rollout()
        self.ctl("put a 1")
        # With --reuse-values, all later steps lack the defaults of new values.
        self.good = self.upgrade("upgradeCheck.stableFor=2s")
        self.assertNotIn("member init", self.notes)
        self.assertNotIn("COMMAND_TIME_LIMIT", self.shell("helm get manifest quorate"))
        self.await_rollout()
        self.assertEqual(set(self.node.remaining), {2})

    def refuse_to_delete_voters(self) -> None:
        self.assert_refused("members=1", "would stop the voters")
        self.assert_refused(f"helm rollback quorate {self.good + 1}", "would stop the voters")
        with self.assertRaisesRegex(CommandError, "set fullnameOverride=quorate"):
            self.upgrade("fullnameOverride=other")

    def roll_back_a_bad_flag(self) -> None:
        self.upgrade("extraArgs={--no-such-flag}")
        until("it fails", lambda: "no-such-flag" in (self.kubelet.root / "quorate-2.log").read_text())
        self.shell(f"helm rollback quorate {self.good}")
        self.await_rollout()
        self.assertEqual(set(self.node.remaining), {2})

    def refuse_while_a_member_is_down_unless_overridden(self) -> None:
        self.node.broken = {"quorate-2"}
        self.await_pod("quorate-2", ready=False)
        self.assert_refused("members=2", "tolerates no failure")
        self.node.broken = set()
        self.await_pod("quorate-2")
        self.node.broken = {"quorate-0"}
        self.await_pod("quorate-0", ready=False)
        for line in ("image.tag=next", "image.tag=0.4.0", f"helm rollback quorate {self.good}"):
            self.assert_refused(line, "would leave 1 of 3 voters")
        self.assert_refused("members=1", "would stop the voters")
        self.upgrade("image.tag=next --no-hooks")
        until("the controller takes the majority", lambda: min(self.node.remaining) < 2)
        self.node.broken = set()
        self.await_rollout()

    def enlarge_volumes(self) -> None:
        self.node.remaining.clear()
        self.shell("kubectl delete statefulset quorate --cascade=orphan")
        self.upgrade("storage.size=40Gi")
        self.await_rollout()
        self.assertEqual(self.node.remaining, [])

    def add_a_replica_and_verify_the_backup(self) -> None:
        self.upgrade("readReplicas=1,backup.verify.schedule=@daily,backup.continuous.uploadInterval=500ms")
        self.kubelet.follow(self.notes, "--replica")
        self.await_pod("quorate-replica-0")
        self.assertEqual(self.ctl("get a", "quorate-replica-0"), "a\n1\n")
        self.assertEqual(self.node.remaining, [])
        self.shell("kubectl rollout status deployment/quorate-backup")
        self.shell("kubectl create job verify --from=cronjob/quorate-verify")
        self.shell("kubectl wait --for=condition=complete --timeout=5m job/verify")

    def refuse_leftovers_of_a_restore(self) -> None:
        self.upgrade("restore.time=2026-12-26T14:05:07Z,restore.fromUrl=s3://acme/old")
        for cleared, left in (("time", "fromUrl"), ("fromUrl", "time")):
            with self.assertRaisesRegex(CommandError, f"restore.{left}=.* is left over"):
                self.upgrade(f"restore.step=stop,restore.{cleared}=")

    def restore_with_a_late_member(self) -> None:
        stopped = self.upgrade("restore.step=stop,restore.time=,restore.fromUrl=")
        self.follow("wait")
        self.follow("delete pvc")
        restored = self.upgrade("restore.step=run")
        self.follow("wait")
        self.shell("kubectl get pvc data-quorate-1 data-quorate-2")
        self.follow("delete pvc")
        claims = self.shell("kubectl get pvc --output=jsonpath={.items[*].metadata.name}")
        self.assertEqual(claims, "data-quorate-0 quorate-backup")
        self.node.broken = {"quorate-0"}
        self.upgrade("restore.step=none")
        self.await_start("quorate-1", "quorate-2")
        log = self.kubelet.root / "quorate-1.log"
        before = log.read_text().count("has no data, and waits")
        until("the others keep waiting", lambda: log.read_text().count("has no data, and waits") >= before + 2)
        self.node.broken = set()
        self.await_rollout()
        self.assertEqual(self.ctl("get a", "quorate-2"), "a\n1\n")
        for line in (f"helm rollback quorate {restored}", f"helm rollback quorate {stopped}", "restore.step=run"):
            self.assert_refused(line, "No member would be left")

    def survive_a_lost_majority(self) -> None:
        self.node.broken = {"quorate-0", "quorate-2"}
        self.upgrade("restore.step=stop,restore.fromPod=quorate-1,readReplicas=0")
        self.follow("wait")
        self.node.broken = set()
        forced = self.upgrade("restore.step=run")
        self.await_pod("quorate-1")
        self.follow("delete pvc")
        self.upgrade("restore.step=none,restore.fromPod=")
        for pod in ("quorate-0", "quorate-2"):
            self.add(pod, through="quorate-1")
        self.await_rollout()
        self.assertEqual(self.ctl("get a"), "a\n1\n")
        self.assert_refused(f"helm rollback quorate {forced}", "No member would be left")

    def shrink_and_grow(self) -> None:
        (last,) = (it.split(",")[0] for it in self.ctl("member list").splitlines() if "quorate-2" in it)
        until("it is removed", lambda: self.ctl(f"member remove {last}"))
        self.upgrade("members=2")
        self.shell("kubectl delete pvc data-quorate-2")
        self.await_rollout()
        self.upgrade("members=3")
        self.add("quorate-2", through="quorate-0")
        self.await_rollout()

    def uninstall_while_a_member_is_down(self) -> None:
        self.node.broken = {"quorate-0"}
        self.await_pod("quorate-0", ready=False)
        self.shell("helm uninstall quorate")
        until("the pods are gone", lambda: not any(it.startswith("quorate") for it in self.api.pods()))
        self.shell("kubectl get pvc quorate-backup data-quorate-0 data-quorate-1 data-quorate-2")


if __name__ == "__main__":
    # Unwinds on SIGTERM as on Ctrl-C, so that no process is left behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    unittest.main()
