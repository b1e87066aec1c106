"""Runs README's `docker run` and the commands in the headers of the Compose files. run.sh starts it beside Docker."""

import json
import os
import re
import shutil
import socket
import subprocess
import unittest
from contextlib import closing
from http.client import HTTPConnection

from support import REPOSITORY, TIMEOUT_SECONDS, main, shell, until

COMPOSE = "docker compose -f deploy/compose.yaml"


def header_commands(name: str) -> list[str]:
    """The indented commands in the header comment of a file in `deploy`."""
    return re.findall(r"^#   (\S.*)", (REPOSITORY / "deploy" / name).read_text(), re.MULTILINE)


def exchange(port: int, request: bytes) -> bytes:
    """Sends `request` to a published port, and returns the first line of the reply."""
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as connection:
        connection.sendall(request)
        return connection.makefile("rb").readline().strip()


class Docker(unittest.TestCase):
    def tearDown(self) -> None:
        shell("docker ps --all --quiet | xargs -r docker rm --force; docker volume prune --force")

    def test_readme_runs_a_member_that_keeps_its_data(self) -> None:
        (command,) = re.findall(r"`(docker load .*docker run .*)`", (REPOSITORY / "README.md").read_text())
        shutil.copy(os.environ["QUORATE_IMAGE"], "quorate-test-image.tar")
        for request, reply in (("put a 1", "OK\n"), ("get a", "a\n1\n")):
            member = subprocess.Popen(command, shell=True)
            until("the member serves", lambda: shell("quoratectl endpoint status"))
            self.assertEqual(shell(f"quoratectl {request}"), reply)
            shell("docker stop $(docker ps --quiet)")
            self.assertEqual(member.wait(TIMEOUT_SECONDS), 0)

    def start_compose(self, command: str) -> None:
        """Runs the header's first command, with the image that run.sh has built, and then `command`."""
        build, load = header_commands("compose.yaml")[0].split(" && ")
        self.assertEqual(build, "deploy/image.sh")
        shutil.copy(os.environ["QUORATE_IMAGE"], "quorate-image.tar")
        shell(f"{load}\n{command}")
        health = "docker inspect --format={{.State.Health.Status}} $(docker ps --quiet)"
        until("all members are healthy", lambda: shell(health).split() == ["healthy"] * 3)

    def test_compose_survives_a_lost_member_and_a_restart(self) -> None:
        _, up, inside, from_host = header_commands("compose.yaml")
        self.start_compose(up)
        for command in (inside, from_host):
            self.assertEqual(len(shell(command).splitlines()), 3, command)
        (endpoints,) = re.findall(r"--endpoints=\S+", from_host)
        ctl = f"quoratectl {endpoints} --command-timeout=60s"
        shell(f"{ctl} put a 1; {COMPOSE} kill quorate-1; {ctl} put a 2")
        shell(f"{COMPOSE} down")
        self.start_compose(up)
        self.assertEqual(shell("quoratectl get a"), "a\n2\n")

    def test_compose_forms_no_second_cluster_from_empty_volumes(self) -> None:
        self.start_compose(f"{COMPOSE} up --wait")
        shell(f"quoratectl put a 1; {COMPOSE} down; docker volume rm quorate_data-1")
        shell(f"{COMPOSE} up --wait")
        self.assertEqual(shell("quoratectl get a"), "a\n1\n")

        shell(f"{COMPOSE} down; docker volume rm quorate_data-1 quorate_data-2; {COMPOSE} up -d")
        until("init refuses", lambda: "no cluster was formed" in shell(f"{COMPOSE} logs init"))
        self.assertIn("has no data, and waits", shell("quoratectl endpoint status 2>&1 || true"))

    def test_compose_publishes_all_apis(self) -> None:
        (up,) = header_commands("compose-apis.yaml")
        self.start_compose(up)
        headers = {
            "X-Amz-Target": "DynamoDB_20120810.ListTables",
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Date": "20260101T000000Z",
            "Authorization": "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/dynamodb/aws4_request, "
            "SignedHeaders=host, Signature=0",
        }
        for member in range(3):
            self.assertEqual(exchange(6379 + member, b"INCR a\r\n"), b":%d" % (member + 1))
            self.assertIn(b"Zookeeper version", exchange(2181 + member, b"srvr"))
            with closing(HTTPConnection("127.0.0.1", 8000 + member, timeout=TIMEOUT_SECONDS)) as connection:
                connection.request("POST", "/", "{}", headers)
                self.assertEqual(json.load(connection.getresponse()), {"TableNames": []})


if __name__ == "__main__":
    main(Docker)
