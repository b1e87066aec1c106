"""Tests of the Helm chart. tests/interop/helm.sh installs the programs that they need, and runs them."""

import json
import os
import re
import shutil
import signal
import socket
import ssl
import struct
import tempfile
import unittest
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import kubernetes_validate
import yaml
from kubelet import (
    CHART,
    DEPLOY,
    NAMESPACE,
    TIMEOUT_SECONDS,
    CommandError,
    Kubelet,
    Object,
    Release,
    helm,
    kubelet_for,
    run,
    until,
)

# The key pair of the tests in crates/ctl/src/backup/age.rs.
AGE_PUBLIC = "age19uxlekrlfeuzjarkpsgvhsd86scvj6f35lcrhm8lnnv6fe3vca4q2d9qd6"
AGE_SECRET = "AGE-SECRET-KEY-1HCY9SA24NA5KMKM00MEUCNVY5QUELHA52AS9TAX46VMTMZDNNZ4Q2ZK303"

PROMTOOL = os.environ.get("PROMTOOL", "promtool")
BACKUP_JOB = f"{NAMESPACE}/db-quorate-backup"

ALL_APIS: Object = {
    "redis": {"enabled": True},
    "zookeeper": {"enabled": True, "advertise": True, "port": 2281},
    "dynamodb": {"enabled": True},
}
TO_VOLUME: Object = ALL_APIS | {
    "preferredLeaders": [1],
    "backup": {"mode": "continuous", "encryptTo": [AGE_PUBLIC]},
}
TO_BUCKET: Object = ALL_APIS | {
    "members": 1,
    "tls": {"mode": "none"},
    "etcd": {"port": 4001},
    "backup": {
        "mode": "periodic",
        "bucket": {
            "url": "s3://acme/quorate",
            "region": "us-east-1",
            "endpoint": "https://minio:9000",
            "credentialsSecret": "s3",
            "caConfigMap": "s3-ca",
        },
    },
}
RESTORE: Object = {"restore": {"step": "run", "identitySecret": "backup-key"}}
EXTRAS: Object = {
    "extraEnv": [{"name": "TZ", "value": "UTC"}],
    "extraVolumes": [{"name": "extra", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
}
TOLERATIONS = [{"key": "dedicated", "operator": "Exists"}]
EVERYTHING: Object = {
    **ALL_APIS,
    **EXTRAS,
    "members": 5,
    "preferredLeaders": [0, 4],
    "image": {"repository": "registry.example/quorate", "digest": "sha256:" + "0" * 64},
    "imagePullSecrets": [{"name": "login"}],
    "extraArgs": ["--quota-backend-bytes=8589934592"],
    "storage": {"size": "1Ti", "className": "fast"},
    "podLabels": {"team": "shop"},
    "podAnnotations": {"note": "a: b"},
    "service": {"type": "LoadBalancer", "annotations": {"internal": "true"}},
    "scheduling": {
        "antiAffinity": "preferred",
        "zoneSpread": "required",
        "nodeSelector": {"disk": "ssd"},
        "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}},
        "tolerations": TOLERATIONS,
        "priorityClassName": "high",
    },
    "tls": {"mode": "cert-manager", "certManager": {"extraDnsNames": ["*.example"], "extraIpAddresses": ["::1"]}},
    "backup": {
        **EXTRAS,
        "mode": "continuous",
        "bucket": {"url": "s3://acme/quorate"},
        "serviceAccountName": "backup",
        "tolerations": TOLERATIONS,
        "resources": {"limits": {"memory": "1Gi"}},
    },
    "monitoring": {
        it: {"enabled": True, "labels": {"release": "prometheus"}}
        for it in ("podMonitor", "prometheusRule", "dashboard")
    },
}
VERIFIED: Object = {
    "readReplicas": 2,
    "backup": TO_VOLUME["backup"] | {"verify": {"schedule": "@daily", "identitySecret": "backup-key"}},
}
MINIMAL: Object = {
    "selfRepair": False,
    "autoCompactionRetention": 0,
    "scheduling": {"antiAffinity": "none", "zoneSpread": "none"},
    "podDisruptionBudget": {"enabled": False},
    "tls": {"mode": "cert-manager", "clientCertAuth": False, "certManager": {"issuerRef": {"name": "acme"}}},
}


def hosts_in(release: Release) -> set[str]:
    """The hosts of all URLs at which the members of `release` are reached."""
    members = release.one("StatefulSet")
    text = json.dumps(release.all("Deployment") + release.all("CronJob") + [members]) + release.notes
    pods = [f"{members['metadata']['name']}-{number}" for number in range(members["spec"]["replicas"])]
    hosts = set(re.findall(r"://([^:/]+):\d", text)) - {"0.0.0.0"}
    return {host.replace("$(POD_NAME)", pod) for host in hosts for pod in pods}


def assert_backup_alert(release: Release, series: dict[str, str], alert: str | None) -> None:
    """Checks with promtool that after four hours of `series`, `alert` is the only alert about backups that fires."""
    groups = [group for it in release.all("PrometheusRule") for group in it["spec"]["groups"]]
    firing = 'count by (alertname) (ALERTS{alertname=~"QuorateBackup.*",alertstate="firing"})'
    expected = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": firing, "eval_time": "4h", "exp_samples": expected}],
    }
    with tempfile.TemporaryDirectory() as root:
        (Path(root) / "rules.yaml").write_text(yaml.safe_dump({"groups": groups}))
        (Path(root) / "test.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": [test]}))
        run([PROMTOOL, "test", "rules", "test.yaml"], cwd=Path(root))


class Rendering(unittest.TestCase):
    def test_objects_are_valid_and_members_accept_their_flags(self) -> None:
        sets = [{}, MINIMAL, TO_VOLUME, TO_BUCKET, EVERYTHING, EVERYTHING | RESTORE, TO_BUCKET | RESTORE]
        for values in [*sets, EVERYTHING | VERIFIED]:
            with self.subTest(values=values):
                helm(values, "lint", "--strict", str(CHART))
                release = Release.render("db", values)
                for it in release.objects + release.hooks:
                    self.assertEqual(it["metadata"]["namespace"], NAMESPACE)
                    # There are no schemas for the objects of cert-manager and the Prometheus Operator.
                    if "." not in it["apiVersion"]:
                        kubernetes_validate.validate(it, "1.35", strict=True)
                (container,) = release.one("StatefulSet", "db-quorate")["spec"]["template"]["spec"]["containers"]
                flags = [it.replace("$(POD_NAME)", "db-quorate-0") for it in container["args"]]
                # The server validates all settings before it opens its log, which ends it here.
                with self.assertRaisesRegex(CommandError, "open /dev/null/log: not a directory"):
                    run(["quorate", *flags, "--log-outputs=/dev/null/log"])

    def test_wrong_values_are_refused_by_name(self) -> None:
        cases: list[tuple[Object, str]] = [
            ({"replicas": 3}, "replicas"),
            ({"members": 0}, "/members"),
            ({"tls": {"mode": "on"}}, "/tls/mode"),
            ({"backup": {"encryptTo": [AGE_SECRET]}}, "/backup/encryptTo"),
            ({"fullnameOverride": "a.b"}, "set fullnameOverride"),
            ({"preferredLeaders": [3]}, "there is no member 3"),
            ({"redis": {"enabled": True, "port": 2380}}, "are both 2380"),
            ({"redis": {"advertiseUrl": "redis://a:1"}}, "must start with rediss://"),
            ({"restore": {"step": "stop"}}, "needs a backup"),
            (TO_VOLUME | RESTORE | {"selfRepair": False}, "needs selfRepair"),
            (TO_VOLUME | {"restore": {"step": "stop"}}, "identitySecret is required"),
            ({"backup": TO_VOLUME["backup"] | {"verify": {"schedule": "@daily"}}}, "verify.identitySecret is required"),
            ({"readReplicas": 1, "selfRepair": False}, "needs selfRepair"),
            ({"restore": {"history": "0123abcd"}}, "clear it"),
            ({"restore": {"step": "run", "fromPod": "db-quorate-3"}}, "to db-quorate-2"),
            ({"restore": {"step": "run", "fromPod": "db-quorate-1", "fromClaim": "old"}}, "only one of"),
        ]
        for values, message in cases:
            with self.subTest(values=values), self.assertRaisesRegex(CommandError, message):
                Release.render("db", values)

    def test_restore_reads_another_source_than_the_backup(self) -> None:
        drill = RESTORE["restore"] | {"fromUrl": "s3://acme/real", "history": "00001234"}
        release = Release.render("db", TO_VOLUME | {"restore": drill})
        pod = release.one("Job")["spec"]["template"]["spec"]
        self.assertLessEqual({"s3://acme/real", "--history=00001234"}, set(pod["containers"][0]["args"]))
        self.assertNotIn("db-quorate-backup", json.dumps(pod))
        for name in ("db-quorate-backup", "data-db-quorate-0"):
            annotations = release.one("PersistentVolumeClaim", name)["metadata"]["annotations"]
            self.assertIn("Prune=false", annotations["argocd.argoproj.io/sync-options"])
        job = json.dumps(Release.render("db", TO_BUCKET | {"restore": {"step": "run", "fromClaim": "old"}}).one("Job"))
        self.assertIn('"claimName": "old"', job)
        self.assertNotIn("s3://", job)

    def test_old_image_gets_nothing_that_it_lacks(self) -> None:
        release = Release.render("db", TO_VOLUME | {"image": {"tag": "0.4.0"}})
        self.assertEqual(release.hooks, [])
        self.assertNotIn("Probe", json.dumps(release.one("Deployment")))

    def test_only_a_new_release_gets_the_short_time_limit(self) -> None:
        name = "ETCD_QUORATE_COMMAND_TIME_LIMIT"

        def limits(values: Object) -> list[str]:
            (container,) = Release.render("db", values).one("StatefulSet")["spec"]["template"]["spec"]["containers"]
            self.assertIn("--auto-compaction-retention=1h", container["args"])
            return [it["value"] for it in container["env"] if it["name"] == name]

        self.assertEqual(limits({}), ["3s"])
        self.assertEqual(limits({"extraEnv": [{"name": name, "value": "9s"}]}), ["9s"])
        self.assertEqual(limits({"extraArgs": ["--quorate-command-time-limit=9s"]}), [])
        self.assertNotIn(name, helm({}, "template", "db", str(CHART), "--is-upgrade"))

    def test_upgrade_check_can_be_disabled(self) -> None:
        self.assertEqual(Release.render("db", {"upgradeCheck": {"enabled": False}}).hooks, [])

    def test_selectors_match_members_but_not_backups(self) -> None:
        release = Release.render("db", EVERYTHING)
        member, backup = (release.one(it)["spec"]["template"]["metadata"] for it in ("StatefulSet", "Deployment"))
        selectors = [it["spec"]["selector"] for it in release.all("Service")]
        for kind in ("StatefulSet", "PodDisruptionBudget", "PodMonitor"):
            selectors.append(release.one(kind, "db-quorate")["spec"]["selector"]["matchLabels"])
        for selector in selectors:
            self.assertTrue(selector.items() <= member["labels"].items(), selector)
            self.assertFalse(selector.items() <= backup["labels"].items(), selector)

    def test_only_the_uploader_is_scraped_for_backups(self) -> None:
        release = Release.render("db", EVERYTHING)
        member, backup = (release.one(it)["spec"]["template"] for it in ("StatefulSet", "Deployment"))
        monitor = release.one("PodMonitor", "db-quorate-backup")["spec"]
        selector = monitor["selector"]["matchLabels"].items()
        self.assertTrue(selector <= backup["metadata"]["labels"].items())
        self.assertFalse(selector <= member["metadata"]["labels"].items())
        (endpoint,), (port,) = monitor["podMetricsEndpoints"], backup["spec"]["containers"][0]["ports"]
        self.assertEqual(endpoint["port"], port["name"])
        self.assertEqual(endpoint["relabelings"][0]["replacement"], BACKUP_JOB)

    @unittest.skipUnless(shutil.which(PROMTOOL), "there is no promtool")
    def test_alerts_fire_when_backups_stop(self) -> None:
        uploader = f'{{namespace="{NAMESPACE}",job="{BACKUP_JOB}"}}'
        cron_job = f'{{namespace="{NAMESPACE}",cronjob="db-quorate-backup"}}'
        created, succeeded = f"kube_cronjob_created{cron_job}", f"kube_cronjob_status_last_successful_time{cron_job}"
        saved = f"quorate_backup_last_success_timestamp_seconds{uploader}"
        current, stuck = "0+60x240", "0x240"
        cases: list[tuple[str, dict[str, str], str | None]] = [
            ("continuous", {saved: current}, None),
            ("continuous", {saved: stuck}, "QuorateBackupOld"),
            ("continuous", {saved: current, "quorate_backup_delete_failures": "1x240"}, "QuorateBackupDeleteFails"),
            ("continuous", {saved: current, "quorate_backup_histories": "1x240"}, None),
            ("continuous", {saved: current, "quorate_backup_histories": "2x240"}, "QuorateBackupAmbiguous"),
            ("continuous", {}, "QuorateBackupMissing"),
            ("periodic", {created: stuck, succeeded: current}, None),
            ("periodic", {created: stuck, succeeded: stuck}, "QuorateBackupOld"),
            ("periodic", {created: stuck}, "QuorateBackupOld"),
            ("periodic", {}, "QuorateBackupMissing"),
        ]
        for mode, series, alert in cases:
            with self.subTest(mode=mode, series=series):
                assert_backup_alert(Release.render("db", EVERYTHING | {"backup": {"mode": mode}}), series, alert)

    @unittest.skipUnless(shutil.which(PROMTOOL), "there is no promtool")
    def test_alerts_fire_when_verification_fails(self) -> None:
        release = Release.render("db", EVERYTHING | VERIFIED)
        saved = f'quorate_backup_last_success_timestamp_seconds{{namespace="{NAMESPACE}",job="{BACKUP_JOB}"}}'
        labels = f'{{namespace="{NAMESPACE}",cronjob="db-quorate-verify"}}'
        scheduled = {"created": 0, "status_last_schedule_time": 60, "status_active": 0}
        for values, alert in [
            (scheduled | {"status_last_successful_time": 90}, None),
            (scheduled | {"status_active": 1}, None),
            (scheduled, "QuorateBackupVerifyFails"),
            ({"created": -3 * 86400}, "QuorateBackupUnverified"),
        ]:
            series = {f"kube_cronjob_{name}{labels}": f"{value}+0x240" for name, value in values.items()}
            with self.subTest(values=values):
                assert_backup_alert(release, series | {saved: "0+60x240"}, alert)

    def test_cert_manager_is_asked_for_all_names(self) -> None:
        release = Release.render("db", EVERYTHING)
        (server,) = (it["spec"] for it in release.all("Certificate") if "dnsNames" in it["spec"])
        self.assertLessEqual(hosts_in(release), set(server["dnsNames"]))

    def test_cert_init_for_kubernetes_fits_the_release_quorate(self) -> None:
        with tempfile.TemporaryDirectory() as root:
            printed = run(["quoratectl", "cert", "init", f"--kubernetes={NAMESPACE}"], cwd=Path(root))
        (names,) = re.findall(r"quorate-server: for (.*);", printed)
        self.assertLessEqual(hosts_in(Release.render("quorate", TO_VOLUME)), set(names.split(", ")))

    def test_package_has_the_alerts_the_dashboard_and_the_version(self) -> None:
        version = re.search(r'^version = "(.*)"', (DEPLOY.parent / "Cargo.toml").read_text(), re.MULTILINE)
        assert version
        with tempfile.TemporaryDirectory() as root:
            run(["helm", "package", str(CHART)], cwd=Path(root))
            release = Release.render("db", EVERYTHING, Path(root) / f"quorate-{version[1]}.tgz")
        self.assertEqual(release.one("StatefulSet")["metadata"]["labels"]["app.kubernetes.io/version"], version[1])
        alerts = yaml.safe_load((DEPLOY / "alerts.yaml").read_text())
        self.assertEqual(release.one("PrometheusRule", "db-quorate")["spec"], alerts)
        dashboard = (DEPLOY / "grafana/quorate.json").read_text()
        self.assertEqual(release.one("ConfigMap")["data"], {"quorate.json": dashboard})


class Client:
    """Calls each API of one member over TLS, with the name and the ports of the client service."""

    def __init__(self, kubelet: Kubelet, release: Release, member: str) -> None:
        self.host = f"{kubelet.name}-client.{NAMESPACE}.svc"
        (service,) = (it for it in release.all("Service") if it["metadata"]["name"] == f"{kubelet.name}-client")
        self.ports = {it["name"]: kubelet.port(member, it["port"]) for it in service["spec"]["ports"]}
        secret = kubelet.root / f"secrets/{kubelet.name}-client"
        self.tls = ssl.create_default_context(cafile=secret / "ca.crt")
        self.tls.load_cert_chain(secret / "tls.crt", secret / "tls.key")

    def connect(self, api: str) -> ssl.SSLSocket:
        plain = socket.create_connection(("127.0.0.1", self.ports[api]), TIMEOUT_SECONDS)
        return self.tls.wrap_socket(plain, server_hostname=self.host)

    def post(self, api: str, path: str, body: Object, headers: dict[str, str]) -> Object:
        with closing(HTTPConnection(self.host)) as connection:
            connection.sock = self.connect(api)
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
            assert response.status == 200, text
            return json.loads(text)

    def dynamodb(self, operation: str, body: Object) -> Object:
        headers = {
            "X-Amz-Target": f"DynamoDB_20120810.{operation}",
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Date": "20260101T000000Z",
            "Authorization": "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/dynamodb/aws4_request, "
            "SignedHeaders=host, Signature=0",
        }
        return self.post("dynamodb", "/", body, headers)

    def redis(self, command: str) -> bytes:
        """The first line of the reply."""
        with self.connect("redis") as connection, connection.makefile("rb") as replies:
            connection.sendall(f"{command}\r\n".encode())
            return replies.readline().strip()

    def zookeeper(self, opcode: int, request: bytes) -> int:
        """Sends one request in a new session, and returns its error code."""
        handshake = struct.pack(">iqiqi16s", 0, 0, 10000, 0, 16, b"")
        with self.connect("zookeeper") as connection, connection.makefile("rb") as replies:
            for frame in (handshake, struct.pack(">ii", 1, opcode) + request):
                connection.sendall(sized(frame))
                reply = replies.read(int.from_bytes(replies.read(4), "big"))
        return struct.unpack_from(">iqi", reply)[2]

    def write_to_all_apis(self) -> None:
        self.post("client", "/v3/kv/put", {"key": "YQ==", "value": "MQ=="}, {})
        assert self.redis("SET a 1") == b"+OK"
        open_acl = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
        create = 1
        assert self.zookeeper(create, sized(b"/a") + sized(b"") + open_acl + bytes(4)) == 0
        table = {
            "TableName": "orders",
            "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        }
        self.dynamodb("CreateTable", table)

    def read_from_all_apis(self) -> None:
        assert self.post("client", "/v3/kv/range", {"key": "YQ=="}, {})["kvs"][0]["value"] == "MQ=="
        assert self.redis("EXISTS a") == b":1"
        exists = 3
        assert self.zookeeper(exists, sized(b"/a") + bytes(1)) == 0
        assert self.dynamodb("ListTables", {})["TableNames"] == ["orders"]


def sized(data: bytes) -> bytes:
    """A frame or a string of ZooKeeper's protocol."""
    return struct.pack(">i", len(data)) + data


class Lifecycle(unittest.TestCase):
    """Follows the notes of the chart and docs/kubernetes.md, with TLS and all APIs."""

    members = ("db-quorate-0", "db-quorate-1", "db-quorate-2")

    def test_install_repair_back_up_restore_and_grow(self) -> None:
        self.release = Release.render("db", TO_VOLUME)
        with kubelet_for("db-quorate") as self.kubelet:
            self.install()
            self.lose_a_volume()
            self.back_up()
            self.restore()
            self.grow()

    def start(self, *names: str) -> None:
        for name in names:
            self.kubelet.start(name, self.release.one("StatefulSet"))
        self.kubelet.await_probe("startupProbe", *names)

    def ctl(self, *arguments: str) -> str:
        timeouts = ("--dial-timeout=60s", "--command-timeout=60s")
        return self.kubelet.pods[self.members[0]].exec("quoratectl", *timeouts, *arguments)

    def voters(self) -> dict[str, int]:
        members = json.loads(self.ctl("member", "list", "--write-out=json"))["members"]
        return {it.get("name"): it["ID"] for it in members if not it.get("isLearner")}

    def install(self) -> None:
        self.kubelet.follow(self.release.notes, "cert init")
        self.kubelet.follow(self.release.notes, "create secret")
        self.start(*self.members)
        for name in self.members:
            self.assertTrue(self.kubelet.passes(name, "livenessProbe"))
            self.assertFalse(self.kubelet.passes(name, "readinessProbe"))
        self.kubelet.follow(self.release.notes, "member init")
        self.kubelet.await_probe("readinessProbe", *self.members)
        preferred = self.voters()[self.members[1]]
        until("the preferred member leads", lambda: f'"leader":{preferred}' in self.ctl("endpoint", "status", "-wjson"))
        Client(self.kubelet, self.release, self.members[0]).write_to_all_apis()

    def lose_a_volume(self) -> None:
        name = self.members[2]
        former = self.voters()[name]
        self.kubelet.stop(name)
        shutil.rmtree(self.kubelet.root / f"claims/data-{name}")
        self.start(name)
        until("the member votes with a new id", lambda: self.voters().get(name, former) != former)
        self.kubelet.await_probe("readinessProbe", name)
        Client(self.kubelet, self.release, name).read_from_all_apis()

    def back_up(self) -> None:
        self.kubelet.start("backup", self.release.one("Deployment"))
        backup = self.kubelet.pods["backup"]
        for probe in ("livenessProbe", "readinessProbe"):
            self.kubelet.await_probe(probe, "backup")
        revision = json.loads(self.ctl("put", "late", "1", "--write-out=json"))["header"]["revision"]
        until("the log is saved", lambda: f" to {revision}\n" in backup.exec("quoratectl", "backup", "list", "/backup"))
        (port,) = backup.container["ports"]
        with closing(HTTPConnection("127.0.0.1", self.kubelet.port("backup", port["containerPort"]))) as connection:
            connection.request("GET", "/metrics")
            self.assertIn(b"\nquorate_backup_continuous_timestamp_seconds ", connection.getresponse().read())
        self.kubelet.write("secrets/backup-key/backup.key", AGE_SECRET)
        self.kubelet.complete("verify", Release.render("db", VERIFIED).one("CronJob")["spec"]["jobTemplate"])

    def restore(self) -> None:
        stopped = Release.render("db", TO_VOLUME | {"restore": RESTORE["restore"] | {"step": "stop"}})
        self.assertEqual(stopped.one("StatefulSet")["spec"]["replicas"], 0)
        self.assertEqual(stopped.all("Deployment") + stopped.all("Job"), [])
        self.kubelet.kill_all()
        for name in self.members:
            shutil.rmtree(self.kubelet.root / f"claims/data-{name}")
        self.kubelet.complete("restore", Release.render("db", TO_VOLUME | RESTORE).one("Job"))
        self.start(*self.members)
        self.kubelet.await_probe("readinessProbe", *self.members)
        for name in self.members:
            Client(self.kubelet, self.release, name).read_from_all_apis()
        self.assertEqual(self.ctl("get", "late"), "late\n1\n")

    def grow(self) -> None:
        self.release = Release.render("db", TO_VOLUME | {"members": 4})
        name = "db-quorate-3"
        self.start(name)
        until("it is added", lambda: self.ctl("member", "add", name, f"--peer-urls=https://{name}.db-quorate:2380"))
        self.kubelet.await_probe("readinessProbe", name)
        # The StatefulSet then restarts the others, because --initial-cluster has changed.
        self.kubelet.stop(self.members[2])
        self.start(self.members[2])
        self.kubelet.await_probe("readinessProbe", self.members[2])
        self.assertEqual(set(self.voters()), {*self.members, name})


class Bucket(unittest.TestCase):
    def start_minio(self, kubelet: Kubelet) -> None:
        """Starts an S3 server with TLS, and creates the secret and the config map for it."""
        run(["quoratectl", "cert", "init", "minio=127.0.0.1"], cwd=kubelet.root)
        certs = kubelet.root / "certs/minio"
        shutil.copy(certs / "tls.crt", certs / "public.crt")
        shutil.copy(certs / "tls.key", certs / "private.key")
        kubelet.write("configmaps/s3-ca/ca.crt", (certs / "ca.crt").read_text())
        kubelet.write("secrets/s3/AWS_ACCESS_KEY_ID", "test-user")
        kubelet.write("secrets/s3/AWS_SECRET_ACCESS_KEY", "test-password")
        (kubelet.root / "buckets/acme").mkdir(parents=True)
        env = {
            "PATH": os.environ["PATH"],
            "HOME": str(kubelet.root),
            "MINIO_ROOT_USER": "test-user",
            "MINIO_ROOT_PASSWORD": "test-password",
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
        }
        address = f"--address=127.0.0.1:{kubelet.port('minio', 9000)}"
        kubelet.spawn("minio", ["minio", "server", address, f"--certs-dir={certs}", "buckets"], env)

    def test_periodic_backup_of_one_member_without_tls_is_restored(self) -> None:
        release = Release.render("quorate", TO_BUCKET)
        with kubelet_for("quorate") as kubelet:
            self.start_minio(kubelet)
            kubelet.start("quorate-0", release.one("StatefulSet"))
            kubelet.await_probe("startupProbe", "quorate-0")
            kubelet.follow(release.notes, "member init")
            kubelet.await_probe("readinessProbe", "quorate-0")
            kubelet.pods["quorate-0"].exec("quoratectl", "put", "a", "1")

            job = release.one("CronJob")["spec"]["jobTemplate"]
            backup = kubelet.create("backup", job)
            self.assertEqual(backup.env["AWS_EC2_METADATA_DISABLED"], "true")
            until("a snapshot is saved", lambda: kubelet.complete("backup", job) is not None)
            backup.exec("quoratectl", "backup", "verify", "s3://acme/quorate")

            kubelet.stop("quorate-0")
            shutil.rmtree(kubelet.root / "claims/data-quorate-0")
            kubelet.complete("restore", Release.render("quorate", TO_BUCKET | {"restore": {"step": "run"}}).one("Job"))
            kubelet.start("quorate-0", release.one("StatefulSet"))
            kubelet.await_probe("readinessProbe", "quorate-0")
            self.assertEqual(kubelet.pods["quorate-0"].exec("quoratectl", "get", "a"), "a\n1\n")


if __name__ == "__main__":
    # Unwinds on SIGTERM as on Ctrl-C, so that no process is left behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    unittest.main()
