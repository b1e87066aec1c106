"""Clients on another machine need a login once authentication is enabled. login.sh runs this."""

import base64
import json
import logging
import os
import queue
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request

from kazoo.client import KazooClient
from kazoo.exceptions import (
    ConnectionLoss,
    NoAuthError,
    SessionClosedRequireSaslError,
    SessionExpiredError,
)

endpoints, addresses, pids, classpath = sys.argv[1].split(","), sys.argv[2].split(), sys.argv[3].split(), sys.argv[4]
TIMEOUT = 30
logging.disable(logging.CRITICAL)


def post(path, body, headers):
    """The status and the JSON of a response from the last member."""
    request = urllib.request.Request(endpoints[-1] + path, json.dumps(body).encode(), headers)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def logged_in(name):
    _, body = post("/v3/auth/authenticate", {"name": name, "password": "se:cret"}, {})
    return {"Authorization": body["token"]}


def auth(path, headers, **body):
    status, text = post(f"/v3/auth/{path}", body, headers)
    assert status == 200, text


def connect(*logins):
    auth_data = [("digest", login) for login in logins]
    client = KazooClient(",".join(addresses), timeout=TIMEOUT, auth_data=auth_data, randomize_hosts=False)
    client.start(timeout=TIMEOUT)
    return client


def watch(client, path):
    """A queue of the values of a znode, and of None if it is missing."""
    values = queue.Queue()
    client.DataWatch(path, lambda data, _: values.put(data))
    return values


def until(values, expected):
    while values.get(timeout=TIMEOUT) != expected:
        pass


def raises(expected, call, *arguments):
    try:
        call(*arguments)
    except expected:
        return
    raise AssertionError(f"no {expected}")


def refused(client):
    """A client that loses its rights is disconnected first, so it may take several attempts to get the refusal."""
    for _ in range(20):
        try:
            client.get("/data")
            raise AssertionError("the client can read")
        except (SessionClosedRequireSaslError, SessionExpiredError):
            return client.stop()
        except ConnectionLoss:
            pass
    raise AssertionError("the client is never refused")


def word(name):
    host, port = addresses[0].split(":")
    with socket.create_connection((host, port), TIMEOUT) as connection:
        connection.sendall(name)
        return connection.makefile().read()


prefix = {"key": base64.b64encode(b"zookeeper/").decode(), "range_end": base64.b64encode(b"zookeeper0").decode()}
for name, kind in [("root", None), ("app", "READWRITE"), ("old", "READWRITE"), ("reader", "READ"), ("other", None)]:
    auth("user/add", {}, name=name, password="se:cret")
    auth("role/add", {}, name=name)
    auth("user/grant", {}, user=name, role=name)
    if kind:
        auth("role/grant", {}, name=name, perm={"permType": kind, **prefix})

# Without authentication, everybody is served. With it, a client keeps its session if it has sent a user's password.
anonymous, app = connect(), connect("acl:only", "app:se:cret", "root:wrong")
anonymous.create("/data", b"public")
anonymous.create("/anonymous", b"held", ephemeral=True)
app.create("/app", b"held", ephemeral=True)
session = app.client_id
seen = watch(anonymous, "/data")
auth("enable", {})
root = connect("root:se:cret")
root.set("/data", b"secret")
until(watch(root, "/anonymous"), None)
assert list(seen.queue) == [b"public"], seen.queue
refused(anonymous)
assert app.retry(app.get, "/data")[0] == b"secret" and app.client_id == session

for logins in [(), ("root:wrong",), ("root:",), ("unknown:se:cret",), ("other:se:cret",)]:
    refused(connect(*logins))
reader = connect("reader:se:cret")
assert reader.get("/data")[0] == b"secret"
raises(NoAuthError, reader.set, "/data", b"changed")
assert word(b"ruok") == "imok" and "/app" not in word(b"dump")

for name, expected in [("other", 403), ("reader", 200), ("root", 200)]:
    for page in ["znode", "children"]:
        headers = {**logged_in(name), "Host": "192.0.2.1"}
        status, text = post(f"/console/api/zookeeper/{page}", {"path": "/data", "search": ""}, headers)
        assert status == expected, (name, page, text)

# Open connections follow users and roles.
for login, change, body in [
    ("reader:se:cret", "user/revoke", {"name": "reader", "role": "reader"}),
    ("old:se:cret", "user/changepw", {"name": "old", "password": "new"}),
    ("old:new", "user/delete", {"name": "old"}),
]:
    client = connect(login)
    client.get("/data")
    auth(change, logged_in("root"), **body)
    root.sync("/")
    refused(client)
reader.stop()

# Clients log in again on another member, before they restore their watches.
if classpath:
    source = os.path.join(os.path.dirname(__file__), "curator", "Login.java")
    curator = subprocess.Popen(["java", "-cp", classpath, source, addresses[0], "app:se:cret"], stdout=subprocess.PIPE)
try:
    assert not classpath or curator.stdout.readline() == b"watching\n"
    seen = watch(app, "/data")
    os.kill(int(pids[0]), signal.SIGKILL)
    root.retry(root.set, "/data", b"after the failover")
    until(seen, b"after the failover")
    assert app.client_id == session and root.retry(root.exists, "/app")
    assert not classpath or curator.wait(2 * TIMEOUT) == 0
finally:
    if classpath:
        curator.kill()
app.stop()
root.stop()
print("logins work")
