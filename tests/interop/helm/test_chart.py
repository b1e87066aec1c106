"""Tests of the rendered Helm chart, which tests/interop/helm.sh runs. tests/containers/ runs its pods."""

import json
import os
import re
import shlex
import shutil
import tempfile
import unittest
from pathlib import Path

import kubernetes_validate
import yaml
from chart import CHART, DEPLOY, NAMESPACE, CommandError, Object, Release, helm, run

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


def commands(text: str, word: str) -> list[str]:
    """The indented lines of `text` that contain `word`."""
    return [it.strip() for it in text.splitlines() if it.startswith("  ") and word in it]


def hosts_in(release: Release) -> set[str]:
    """The hosts of all URLs at which the members of `release` are reached."""
    hosts = set()
    for members in release.all("StatefulSet"):
        text = json.dumps(release.all("Deployment") + release.all("CronJob") + [members]) + release.notes
        pods = [f"{members['metadata']['name']}-{number}" for number in range(members["spec"]["replicas"])]
        hosts |= {host.replace("$(POD_NAME)", pod) for host in re.findall(r"://([^:/]+):\d", text) for pod in pods}
    return hosts - {"0.0.0.0"}


def container_of(workload: Object) -> Object:
    (container,) = workload["spec"]["template"]["spec"]["containers"]
    return container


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
                container = container_of(release.one("StatefulSet", "db-quorate"))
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

    def test_members_keep_an_hour_of_history(self) -> None:
        container = container_of(Release.render("db", {}).one("StatefulSet"))
        self.assertIn("--auto-compaction-retention=1h", container["args"])

    def test_members_are_recognized_by_name_unless_the_user_has_other_settings(self) -> None:
        skip = "--peer-skip-client-san-verification=true"
        allow = "--peer-cert-allowed-hostname=db-quorate-0.db-quorate"
        cases: list[tuple[Object, list[str]]] = [
            ({}, [skip, allow]),
            ({"tls": {"mode": "cert-manager"}}, [skip, f"{allow}.{NAMESPACE}.svc"]),
            ({"tls": {"mode": "none"}}, []),
            ({"extraArgs": ["--peer-cert-allowed-cn=member"]}, [skip]),
            ({"extraEnv": [{"name": "ETCD_PEER_CERT_ALLOWED_HOSTNAME", "value": "member"}]}, [skip]),
            ({"extraEnv": [{"name": "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", "value": "true"}]}, []),
            ({"extraArgs": ["--peer-cert-file=/own/tls.crt"]}, []),
            ({"extraArgs": ["--peer-client-cert-file=/own/tls.crt"]}, []),
        ]
        for values, expected in cases:
            with self.subTest(values=values):
                flags = container_of(Release.render("db", values).one("StatefulSet"))["args"]
                added = [it for it in flags if it not in values.get("extraArgs", [])]
                self.assertEqual([it for it in added if re.match("--peer-(skip|cert-allowed)", it)], expected)

    def test_network_is_trusted_only_without_tls(self) -> None:
        name = "ETCD_QUORATE_TRUSTED_NETWORK"
        plain = {"tls": {"mode": "none"}}
        cases: list[tuple[Object, list[str]]] = [
            ({}, []),
            ({**plain}, ["true"]),
            ({**plain, "extraEnv": [{"name": name, "value": "false"}]}, ["false"]),
            ({**plain, "extraArgs": ["--quorate-trusted-network"]}, []),
        ]
        for values, expected in cases:
            with self.subTest(values=values):
                variables = container_of(Release.render("db", values).one("StatefulSet"))["env"]
                self.assertEqual([it["value"] for it in variables if it["name"] == name], expected)

    def test_only_voters_with_peers_delay_their_readiness(self) -> None:
        # The delay of each StatefulSet, and the duration of the upgrade check. `None` removes a default value.
        cases: list[tuple[Object, list[int], str]] = [
            ({"readReplicas": 1}, [35, 0], "15s35s"),
            ({"readinessDelaySeconds": None}, [35], "15s35s"),
            ({"readinessDelaySeconds": 0}, [0], "15s0s"),
            ({"readinessDelaySeconds": 65, "upgradeCheck": {"stableFor": "1m"}}, [65], "1m65s"),
            ({"members": 1}, [0], "15s0s"),
            ({"restore": {"step": "run", "fromPod": "db-quorate-2"}}, [0], "15s35s"),
        ]
        for values, delays, stable_for in cases:
            with self.subTest(values=values):
                release = Release.render("db", values)
                probes = [container_of(it)["readinessProbe"] for it in release.all("StatefulSet")]
                self.assertEqual([it.get("initialDelaySeconds", 0) for it in probes], delays)
                (check,) = release.hooks
                self.assertIn(f"--stable-for={stable_for}", container_of(check)["args"])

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
        (allowed,) = re.findall(r'--peer-cert-allowed-hostname=([^"]+)', json.dumps(release.one("StatefulSet")))
        self.assertIn(allowed, server["dnsNames"])

    def test_notes_print_the_commands_of_cert_init(self) -> None:
        command = f"quoratectl cert init --kubernetes={NAMESPACE}"
        with tempfile.TemporaryDirectory() as root:
            printed = run(command.split(), cwd=Path(root))
        notes = Release.render("quorate", {}).notes
        self.assertEqual(commands(notes, "cert init"), [command])
        self.assertEqual(len(commands(notes, "create secret")), 2)
        self.assertEqual(commands(notes, "create secret"), commands(printed, "create secret"))

    def test_notes_create_certificates_for_all_names(self) -> None:
        cases = [("quorate", {}), ("db", {}), ("quorate", {"members": 5}), ("quorate", {"readReplicas": 1})]
        for name, values in cases:
            with self.subTest(name=name, values=values), tempfile.TemporaryDirectory() as root:
                release = Release.render(name, TO_VOLUME | values)
                (command,) = commands(release.notes, "cert init")
                (names,) = re.findall(r"quorate-server: for (.*);", run(shlex.split(command), cwd=Path(root)))
                self.assertLessEqual(hosts_in(release), set(names.split(", ")))
                server, client = (Path(root) / it for it in re.findall(r"--from-file=(.*)", release.notes))
                self.assertTrue((server / "tls.key").exists())
                subject = run(["openssl", "x509", "-noout", "-subject", "-in", str(client / "tls.crt")])
                self.assertRegex(subject, r"CN ?= ?root$")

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


if __name__ == "__main__":
    unittest.main()
