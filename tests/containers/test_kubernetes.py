"""Follows docs/kubernetes.md as written, except for kubeadm. run.sh starts it beside a real Kubernetes.

The tests that derive from `ThreeMembers` share a release if they share their values, but each of them also runs alone.
"""

import json
import os
import re
import shutil
import subprocess
import time
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import cluster
from client import PORTS, Client
from cluster import (
    KUBERNETES,
    await_rollout,
    await_running,
    get,
    node_of,
    pod_ids,
    pods,
)
from support import (
    REPOSITORY,
    TIMEOUT_SECONDS,
    CommandError,
    Object,
    block,
    main,
    shell,
    until,
)

PAGE = "docs/kubernetes.md"
DEFINITIONS = block(PAGE, "Upgrade and roll back", "upgrade()")
DELETE_PENDING_ROLLBACK = block(PAGE, "Upgrade and roll back", "status=pending-rollback")
MEMBERS = ("quorate-0", "quorate-1", "quorate-2")
CHART = "deploy/helm/quorate"
IMAGE = "docker.io/library/quorate"
CTR_IMAGES = "ctr --namespace=k8s.io images"
RELEASE_0_4_0 = "78caaeb6"

# The key pair of the tests in crates/ctl/src/backup/age.rs.
AGE_PUBLIC = "age19uxlekrlfeuzjarkpsgvhsd86scvj6f35lcrhm8lnnv6fe3vca4q2d9qd6"
AGE_SECRET = "AGE-SECRET-KEY-1HCY9SA24NA5KMKM00MEUCNVY5QUELHA52AS9TAX46VMTMZDNNZ4Q2ZK303"

# Each upgrade would otherwise take 15 s.
SHORT_CHECK: Object = {"upgradeCheck": {"stableFor": "1s"}}
# Each upgrade, and each start of a pod, would otherwise take 35 s more.
NO_DELAY: Object = {"readinessDelaySeconds": 0}
ALL_APIS: Object = {
    "redis": {"enabled": True},
    "zookeeper": {"enabled": True, "advertise": True, "port": PORTS["zookeeper"]},
    "dynamodb": {"enabled": True},
}
SINGLE_MEMBER: Object = {"members": 1, "tls": {"mode": "none"}}


def follow(script: str) -> str:
    """Runs commands with the page's definitions. No test holds a lock, so there is no TTL to wait for."""
    return shell(f"LONGEST_TTL=0\n{DEFINITIONS}{script}")


def follow_notes(notes: str, word: str) -> None:
    """Runs the commands of the chart's notes that contain `word`."""
    commands = [it for it in notes.splitlines() if it.startswith("  ") and word in it]
    assert commands, f"no command with {word}:\n{notes}"
    shell("\n".join(commands))


def write_values(values: Object) -> None:
    Path("values.yaml").write_text(json.dumps(values))


def revision() -> int:
    return json.loads(shell("helm get metadata quorate --output=json"))["revision"]


def ctl(arguments: str, pod: str = "quorate-0") -> str:
    return shell(f"kubectl exec {pod} -- quoratectl --dial-timeout=60s --command-timeout=60s {arguments}")


def voters(pod: str = "quorate-0") -> dict[str, int]:
    members = json.loads(ctl("member list --write-out=json", pod))["members"]
    return {it.get("name"): it["ID"] for it in members if not it.get("isLearner")}


def client(pod: str) -> Client:
    return Client(get(f"pod/{pod}")["status"]["podIP"])


def delete_everything() -> None:
    shell(
        """helm uninstall quorate --ignore-not-found --no-hooks
        kubectl delete deployments,jobs,secrets,configmaps --all
        kubectl delete pods --all --now
        kubectl delete pvc --all
        rm -rf certs"""
    )


def old_chart(commit: str) -> str:
    """Checks out the chart of `commit`, and returns its path."""
    shell(f"mkdir {commit}; git -C {REPOSITORY} -c 'safe.directory=*' archive {commit} deploy | tar -x -C {commit}")
    return f"{commit}/deploy/helm/quorate"


def image_of(chart: str) -> str:
    """The default image of `chart`, by the name that containerd uses."""
    (version,) = re.findall(r'^appVersion: "(.*)"', Path(chart, "Chart.yaml").read_text(), re.MULTILINE)
    return f"{IMAGE}:{version}"


def install_by_notes(values: Object, chart: str = CHART) -> None:
    """Installs a release by the commands of its notes."""
    write_values(values)
    notes = shell(f"helm install quorate {chart} -f values.yaml")
    if values.get("tls") != {"mode": "none"}:
        follow_notes(notes, "cert init")
        follow_notes(notes, "create secret")
    await_running(*MEMBERS[: values.get("members", 3)])
    follow_notes(notes, "member init")
    await_rollout()


class Case(unittest.TestCase):
    # The values of the healthy release that the previous test has left for `ThreeMembers`, if any.
    shared_values: Object | None = None

    def run(self, result: unittest.TestResult) -> None:
        problems = len(result.errors + result.failures)
        super().run(result)
        if len(result.errors + result.failures) > problems:
            Case.shared_values = None
            print(cluster.describe(), flush=True)

    def setUp(self) -> None:
        Case.shared_values = None
        delete_everything()
        cluster.add_nodes(3)
        # The chart must work without any privilege.
        shell("kubectl label namespace default --overwrite pod-security.kubernetes.io/enforce=restricted")

    @contextmanager
    def assert_replaced_without_a_failed_put(self) -> Iterator[None]:
        """Checks that the body causes all pods to be replaced, one at a time, while the client service takes puts."""
        before = pod_ids()
        with cluster.ready_counts() as ready, cluster.steady_puts(node_of("quorate-0")) as outcomes:
            yield
            await_rollout()
        self.assertFalse(before & pod_ids())
        self.assertEqual(min(ready), 2)
        self.assertGreater(len(outcomes), 10)
        self.assertEqual([it for it in outcomes if it], [])


class ThreeMembers(Case):
    # A test whose change stays in the release adds it here, so that the next upgrade does not restart the members.
    values = SHORT_CHECK | NO_DELAY | ALL_APIS | {"preferredLeaders": [1]}

    def setUp(self) -> None:
        write_values(self.values)
        if Case.shared_values is not self.values:
            super().setUp()
            self.install()
            Case.shared_values = self.values

    def install(self) -> None:
        shell(block(PAGE, "Helm", "helm install"))
        await_running(*MEMBERS)
        for pod in pods().values():
            self.assertFalse(cluster.is_ready(pod))
        shell(block(PAGE, "Helm", "member init"))
        # Without the readiness delay, DNS may still cache that a name is missing, and an upgrade would be refused.
        until("DNS has all members", lambda: all(map(cluster.resolve, MEMBERS)))
        client("quorate-0").write_to_all_apis()

    def assert_healthy(self) -> None:
        await_rollout()
        self.assertEqual(set(voters()), set(MEMBERS))
        for pod in MEMBERS:
            client(pod).read_from_all_apis()

    def assert_refused(self, command: str, cause: str) -> None:
        generation = get("statefulset/quorate")["metadata"]["generation"]
        with self.assertRaises(CommandError):
            follow(command)
        self.assertIn(cause, shell("kubectl logs job/quorate-upgrade-check"))
        self.assertEqual(get("statefulset/quorate")["metadata"]["generation"], generation)
        if command.startswith("helm rollback"):
            follow(DELETE_PENDING_ROLLBACK)


class Changes(ThreeMembers):
    def test_install_serves_all_apis(self) -> None:
        self.assert_healthy()
        preferred = voters()["quorate-1"]
        until("the preferred member leads", lambda: f'"leader":{preferred}' in ctl("endpoint status --write-out=json"))

    def test_upgrade_that_deletes_voters_is_refused(self) -> None:
        self.assert_refused("upgrade --set members=1,preferredLeaders=null", "would stop the voters")
        self.assert_refused(f"helm rollback quorate {revision()}", "would stop the voters")
        with self.assertRaisesRegex(CommandError, "set fullnameOverride=quorate"):
            follow("upgrade --set fullnameOverride=other")

    def test_rollback_repairs_a_bad_flag(self) -> None:
        follow("upgrade")
        good = revision()
        with cluster.ready_counts() as ready:
            follow("upgrade --set 'extraArgs={--no-such-flag}'")
            until("the first pod fails", lambda: "no-such-flag" in shell("kubectl logs quorate-2"))
            shell(f"helm rollback quorate {good}")
            await_rollout()
        self.assertEqual(min(ready), 2)

    def test_upgrade_without_a_member_is_refused_unless_overridden(self) -> None:
        follow("upgrade")
        good = revision()
        with cluster.stopped("quorate-2"):
            self.assert_refused("upgrade --set members=2", "tolerates no failure")
        await_rollout()
        with cluster.stopped("quorate-0"), cluster.ready_counts() as ready:
            for command in ("upgrade --set podLabels.a=b", f"helm rollback quorate {good}"):
                self.assert_refused(command, "would leave 1 of 3 voters")
            self.assert_refused("upgrade --set members=1,preferredLeaders=null", "would stop the voters")
            follow("upgrade --set podLabels.a=b --no-hooks")
            until("the controller takes the majority", lambda: min(ready) < 2)
            follow("upgrade --no-hooks")
        self.assert_healthy()

    def test_enlarging_volumes_restarts_no_pod(self) -> None:
        before = pod_ids()
        self.values["storage"] = {"size": "40Gi"}
        write_values(self.values)
        follow(block(PAGE, "Enlarge the volumes"))
        await_rollout()
        self.assertEqual(pod_ids(), before)
        self.assertEqual(get("pvc/data-quorate-2")["spec"]["resources"]["requests"]["storage"], "40Gi")


class Restarts(ThreeMembers):
    """The tests that replace one pod after another, and so need the readiness delay."""

    values = SHORT_CHECK | ALL_APIS | {"preferredLeaders": [1]}

    def test_peer_port_admits_only_members(self) -> None:
        # The same CA signs a certificate with the usages of a member, but for another service.
        shell("quoratectl cert init other=other.default.svc")
        address = client("quorate-0").address
        names = ("quorate-client", "other", "quorate-server")
        self.assertEqual([it for it in names if Client(address, certificate=it).opens_peer_port()], ["quorate-server"])

    def test_deleted_pod_serves_within_3_s(self) -> None:
        seconds, stale = {}, []
        for pod in MEMBERS:
            cluster.cache_outdated_lookups(pod)
            started_at, address = cluster.replace_pod(pod)
            probe = Client(address, timeout_seconds=1)
            for path in ("/v3/kv/put", "/v3/kv/range"):
                until(f"{pod} serves", lambda it=probe, path=path: it.post("client", path, {"key": "Yg=="}, {}), 0.05)
            seconds[pod] = round(time.monotonic() - started_at, 2)
            stale.append(cluster.resolve(pod) != address)
            await_rollout()
        print(f"seconds from the start of the process to a put and a get: {seconds}; name still stale: {stale}")
        self.assertLessEqual(max(seconds.values()), 3)
        self.assertTrue(any(stale), "DNS was up to date each time, so this has proved nothing")

    def test_rolling_restart_fails_no_put(self) -> None:
        with cluster.logs_across_restart() as log, self.assert_replaced_without_a_failed_put():
            follow(f"upgrade --set-string podAnnotations.restart={revision()}")
        self.assertEqual([it for it in log if "lost majority" in it.lower()], [])
        self.values["podAnnotations"] = get("statefulset/quorate")["spec"]["template"]["metadata"]["annotations"]

    def test_three_drains_fail_no_put(self) -> None:
        with self.assert_replaced_without_a_failed_put():
            for pod in MEMBERS:
                cluster.drain(node_of(pod))

    def test_members_are_added_and_removed(self) -> None:
        cluster.add_nodes(4)
        renew = block(PAGE, "Add and remove members", "--renew")
        add = block(PAGE, "Add and remove members", "member add")
        shrink = block(PAGE, "Add and remove members", "member remove")
        write_values(self.values | {"members": 4, "readReplicas": 1})
        follow(renew)
        follow(add)
        await_rollout()
        await_rollout("statefulset/quorate-replica")
        members = voters()
        self.assertEqual(set(members), {*MEMBERS, "quorate-3"})
        for pod in ("quorate-3", "quorate-replica-0"):
            client(pod).read_from_all_apis()
        write_values(self.values | {"readReplicas": 1})
        follow(f"ID={members['quorate-3']:x}\n{shrink}")
        self.assert_healthy()
        (replica,) = (it.split(",")[0] for it in ctl("member list").splitlines() if "quorate-replica-0" in it)
        ctl(f"member remove {replica}")
        write_values(self.values)
        follow("upgrade; kubectl delete pvc data-quorate-replica-0")


class Losses(ThreeMembers):
    def back_up(self) -> Object:
        """Starts an encrypted backup to a volume, and verifies it. Returns the values of the release."""
        Path("backup.key").write_text(AGE_SECRET)
        shell(block(PAGE, "Backups"))
        verify = {"schedule": "@yearly", "identitySecret": "backup-key"}
        values = self.values | {"backup": {"mode": "continuous", "encryptTo": [AGE_PUBLIC], "verify": verify}}
        write_values(values)
        before = pod_ids()
        follow("upgrade")
        await_rollout("deployment/quorate-backup")
        self.assertEqual(pod_ids(), before)
        newest = json.loads(ctl("put late 1 --write-out=json"))["header"]["revision"]
        saved = f" to {newest} (log index "
        until("the log is saved", lambda: saved in ctl("backup list /backup", "deployment/quorate-backup"))
        (uploader,) = pods("app.kubernetes.io/component=backup").values()
        with urlopen(f"http://{uploader['status']['podIP']}:2381/metrics") as metrics:
            self.assertIn(b"\nquorate_backup_continuous_timestamp_seconds ", metrics.read())
        shell("kubectl create job verify --from=cronjob/quorate-verify")
        shell(f"kubectl wait --for=condition=complete --timeout={TIMEOUT_SECONDS}s job/verify")
        shell("kubectl delete job verify")
        return values

    def test_backup_is_restored_with_a_late_first_member(self) -> None:
        values = self.back_up() | {"restore": {"identitySecret": "backup-key"}}
        write_values(values)
        follow("upgrade --set restore.time=2026-12-26T14:05:07Z,restore.fromUrl=s3://acme/old")
        for left in ("time=2026-12-26T14:05:07Z", "fromUrl=s3://acme/old"):
            with self.assertRaisesRegex(CommandError, f"restore.{left} is left over"):
                follow(f"upgrade --set restore.step=stop,restore.{left}")

        follow(block(PAGE, "Restore", "restore.step=run"))
        restored = revision()
        shell("kubectl get pvc data-quorate-1 data-quorate-2")
        (job,) = pods("app.kubernetes.io/component=restore").values()
        with cluster.cordoned(job["spec"]["nodeName"]):
            follow(block(PAGE, "Restore", "restore.step=none"))
            await_running("quorate-1", "quorate-2")
            until("they keep waiting", lambda: shell("kubectl logs quorate-1").count("has no data, and waits") >= 2)
        self.assert_healthy()
        self.assertEqual(ctl("get late", "quorate-2"), "late\n1\n")
        for command in (f"helm rollback quorate {restored}", f"helm rollback quorate {restored - 1}"):
            self.assert_refused(command, "No member would be left")
        self.assert_refused("upgrade --set restore.step=run", "No member would be left")
        write_values(self.values)
        follow("upgrade")

    def test_lost_node_is_replaced(self) -> None:
        cluster.add_nodes(4)
        former = voters()["quorate-1"]
        node = node_of("quorate-1")
        shell(f"{KUBERNETES} destroy {node}")
        ctl("put survived 1")
        replace = block(PAGE, "Replace a lost node")
        follow(f"NODE={node}\n{replace}")
        until("the member votes with a new id", lambda: voters().get("quorate-1", former) != former)
        self.assert_healthy()

    def test_lost_majority_is_survived(self) -> None:
        lost = [node_of("quorate-0"), node_of("quorate-1")]
        for node in lost:
            shell(f"{KUBERNETES} destroy {node}")
        shell(f"kubectl delete node {' '.join(lost)}")
        cluster.add_nodes(3)
        follow(block(PAGE, "Survive a lost majority", "restore.step=run"))
        forced = revision()
        client("quorate-2").read_from_all_apis()
        (delete,) = (it for it in shell("helm get notes quorate").splitlines() if "delete pvc" in it)
        doomed = shell(f"{delete} --dry-run=client --output=name").split()
        self.assertEqual(doomed, [f"persistentvolumeclaim/data-{it}" for it in MEMBERS[:2]])
        follow(block(PAGE, "Survive a lost majority", "member add"))
        until("all members vote", lambda: set(voters()) == set(MEMBERS))
        self.assert_healthy()
        self.assert_refused(f"helm rollback quorate {forced}", "No member would be left")

    def test_uninstall_without_a_member_keeps_the_volumes(self) -> None:
        Case.shared_values = None
        follow("upgrade --set backup.mode=continuous")
        with cluster.stopped("quorate-0"):
            shell("helm uninstall quorate")
            until("the pods are gone", lambda: not pods())
        for name in ("quorate-backup", *(f"data-{it}" for it in MEMBERS)):
            self.assertNotIn("deletionTimestamp", get(f"pvc/{name}")["metadata"])


class OtherReleases(Case):
    def test_old_chart_is_upgraded_with_its_time_limit(self) -> None:
        chart = old_chart(RELEASE_0_4_0)
        # Only the chart is old: its image is the current one under another tag.
        cluster.on_all_nodes(f"{CTR_IMAGES} tag {image_of(CHART)} {image_of(chart)}")
        install_by_notes({}, chart)
        ctl("put a 1")
        before = pod_ids()
        with cluster.ready_counts() as ready:
            # With --reuse-values, the templates lack the defaults of all newer values.
            notes = shell("helm upgrade quorate deploy/helm/quorate --reuse-values")
            await_rollout()
        self.assertNotIn("member init", notes)
        self.assertFalse(before & pod_ids())
        self.assertEqual(min(ready), 2)
        self.assertEqual(ctl("get a"), "a\n1\n")

    def test_upgrade_from_the_last_release_fails_no_put(self) -> None:
        chart = old_chart(os.environ["QUORATE_LAST_COMMIT"])
        cluster.on_all_nodes(f"{CTR_IMAGES} import {os.environ['QUORATE_LAST_IMAGE']}")
        cluster.on_all_nodes(f"{CTR_IMAGES} tag {IMAGE}:last {image_of(chart)}")
        install_by_notes(SHORT_CHECK, chart)
        old_version = shell("kubectl exec quorate-0 -- quorate --version")
        ctl("put a 1")
        with self.assert_replaced_without_a_failed_put():
            follow("upgrade")
        self.assertNotEqual(shell("kubectl exec quorate-0 -- quorate --version"), old_version)
        self.assertEqual(ctl("get a"), "a\n1\n")

    def test_sync_pod_of_the_guide_follows_changes(self) -> None:
        install_by_notes(SINGLE_MEMBER)
        # The guide's pod leaves the security context to its service.
        shell("kubectl label namespace default --overwrite pod-security.kubernetes.io/enforce=baseline")
        for command in ("put /app/db/host db1", "user add root:secret", "user grant-role root root", "auth enable"):
            ctl(command)
        shell(
            "kubectl create secret generic app-quorate --from-literal=ETCDCTL_USER=root:secret "
            "--from-literal=ETCDCTL_ENDPOINTS=http://quorate-client:2379"
        )
        manifest = block("docs/guide-configuration.md", "In a pod", language="yaml")
        # This service runs any settings that have a host.
        manifest, probes = re.subn("until curl [^;]+;", "until test -s /config/db/host;", manifest)
        self.assertEqual(probes, 1)
        shell("kubectl apply -f -", manifest.replace("image: app\n", "image: app:test\n"))
        await_rollout("deployment/app")

        def assert_delivered(host: str) -> None:
            names = set(pods("app=app"))
            self.assertEqual(len(names), 3)
            rollout = "--user=root:secret rollout /app/"
            until("exactly these pods report", lambda: names == set(re.findall(r"app-\w+-\w+", ctl(rollout))))
            ctl(f"--user=root:secret put /app/db/host {host} --wait")
            for name in names:
                self.assertEqual(shell(f"kubectl exec {name} -c app -- cat /etc/app/config/db/host"), host)

        assert_delivered("db2")
        # The reports of replaced pods must not fail the next wait.
        shell("kubectl delete pods --selector=app=app")
        await_rollout("deployment/app")
        assert_delivered("db3")

    def test_plain_manifests_need_no_privilege(self) -> None:
        shell("kubectl label namespace default --overwrite pod-security.kubernetes.io/warn=restricted")
        for name in ("quorate", "backup", "restore"):
            shell(f"kubectl create --dry-run=server --warnings-as-errors -f deploy/kubernetes/{name}.yaml")


class PlainManifests(Case):
    def test_manifest_survives_lost_volumes_and_is_restored(self) -> None:
        section = "Restore a backup, or survive a lost majority"
        stop = block(PAGE, section, "--replicas=0")
        definitions = block(PAGE, "Plain manifests", "ctl()").removesuffix("ctl member list\n")

        def run(script: str) -> str:
            return shell(definitions + script)

        def assert_serves(value: str) -> None:
            await_rollout()
            for pod in MEMBERS:
                self.assertEqual(run(f"POD={pod} ctl get a --print-value-only").strip(), value)

        self.addCleanup(shell, "cd deploy/kubernetes; kubectl delete -f quorate.yaml -f backup.yaml")
        follow_notes(shell("quoratectl cert init --kubernetes=default"), "kubectl")
        shell("kubectl apply -f deploy/kubernetes/backup.yaml")
        await_running(*MEMBERS, selector="app.kubernetes.io/name=quorate")
        shell(block(PAGE, "Plain manifests", "member init"))
        run("ctl put a saved; kubectl create job save --from=cronjob/quorate-backup")
        shell(f"kubectl wait --for=condition=complete --timeout={TIMEOUT_SECONDS}s job/save")
        saved = re.findall(r"snapshot-(\d{4})(..)(..)T(..)(..)(..)Z", shell("kubectl logs job/save"))[0]
        run("ctl put a later; kubectl delete job save")

        shell(f"{stop}kubectl delete pvc data-quorate-0 data-quorate-1; kubectl scale statefulset quorate --replicas=2")
        until("the empty members wait", lambda: shell("kubectl logs quorate-1").count("has no data, and waits") >= 2)
        shell(stop + block(PAGE, section, "FORCE_NEW_CLUSTER"))
        run(block(PAGE, section, "member add"))
        assert_serves("later")

        moment = "{}-{}-{}T{}:{}:{}Z".format(*saved)
        shell(stop + block(PAGE, section, "restore.yaml").replace("2026-12-21T18:16:13Z", moment))
        assert_serves("saved")


class Bucket(Case):
    def start_minio(self) -> str:
        """Starts an S3 server with TLS, creates the secret and the config map for it, and returns its URL."""
        address = get("endpointslice/kubernetes")["endpoints"][0]["addresses"][0]
        shell(f"quoratectl cert init minio={address}; mkdir -p buckets/acme")
        shutil.copy("certs/minio/tls.crt", "certs/minio/public.crt")
        shutil.copy("certs/minio/tls.key", "certs/minio/private.key")
        login = {"MINIO_ROOT_USER": "test-user", "MINIO_ROOT_PASSWORD": "test-password"}
        server = subprocess.Popen(
            ["minio", "server", "--quiet", f"--address={address}:9000", "--certs-dir=certs/minio", "buckets"],
            env=os.environ | login | {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"},
        )
        self.addCleanup(server.wait)
        self.addCleanup(server.kill)
        Path("backup.key").write_text(AGE_SECRET)
        secrets = block(PAGE, "Backups")
        shell(secrets.replace("_ID=...", "_ID=test-user").replace("_KEY=...", "_KEY=test-password"))
        shell("kubectl create configmap s3-ca --from-file=certs/ca.crt")
        return f"https://{address}:9000"

    def test_periodic_backup_is_restored_from_a_bucket(self) -> None:
        bucket = {"url": "s3://acme/quorate", "region": "us-east-1", "endpoint": self.start_minio()}
        bucket |= {"credentialsSecret": "s3", "caConfigMap": "s3-ca"}
        backup = {"mode": "periodic", "periodic": {"schedule": "@yearly"}, "bucket": bucket}
        install_by_notes(SINGLE_MEMBER | {"etcd": {"port": 4001}, "backup": backup})
        ctl("put a 1")
        shell("kubectl create job backup --from=cronjob/quorate-backup")
        shell(f"kubectl wait --for=condition=complete --timeout={TIMEOUT_SECONDS}s job/backup")
        ctl("put a 2")
        # The notes of each step have the same commands as the page.
        for step in ("stop", "run"):
            notes = follow(f"upgrade --set restore.step={step}")
            follow_notes(notes, " wait ")
            follow_notes(notes, "delete pvc")
        follow("upgrade")
        await_rollout()
        self.assertEqual(ctl("get a"), "a\n1\n")


if __name__ == "__main__":
    main(Changes, Restarts, OtherReleases, Bucket, Losses, PlainManifests)
