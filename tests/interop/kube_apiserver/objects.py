"""Creates, lists, watches and deletes config maps through a kube-apiserver on loopback, and checks every result.

    objects.py PORT TOKEN COUNT
"""

import hashlib
import http.client
import json
import ssl
import sys
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

PORT, TOKEN, COUNT = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
PATH = "/api/v1/namespaces/default/configmaps"
OBJECT_BYTES = 6 * 1024
WRITERS = 16
PAGE_OBJECTS = 500
TIMEOUT_SECONDS = 120


def connect():
    # The API server has just created its self-signed certificate.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return closing(http.client.HTTPSConnection("127.0.0.1", PORT, timeout=TIMEOUT_SECONDS, context=context))


def send(connection, method, path, body=None):
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    connection.request(method, path, body and json.dumps(body), headers)
    response = connection.getresponse()
    if response.status >= 300:
        raise RuntimeError(f"{method} {path}: {response.status} {response.read().decode()}")
    return response


def await_ready():
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            with connect() as connection:
                send(connection, "GET", "/readyz").read()
                send(connection, "GET", "/api/v1/namespaces/default").read()
                return
        except (OSError, RuntimeError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def content(name):
    """The data of an object: random bytes that follow from its name."""
    return {"data": b64encode(hashlib.shake_128(name.encode()).digest(OBJECT_BYTES)).decode()}


def checked_name(item):
    name = item["metadata"]["name"]
    assert item["binaryData"] == content(name), f"{name} has the wrong data"
    return name


def write_all(names, request):
    """Sends the request (method, path, body) that `request` returns for each name."""

    def write(share):
        with connect() as connection:
            for name in share:
                send(connection, *request(name)).read()

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, (names[first::WRITERS] for first in range(WRITERS))))


def list_all():
    """Returns the names of all objects, and the resource version of the list."""
    names, token = [], ""
    with connect() as connection:
        while True:
            page = json.load(send(connection, "GET", f"{PATH}?limit={PAGE_OBJECTS}&continue={token}"))
            names += map(checked_name, page["items"])
            token = page["metadata"].get("continue")
            if not token:
                return names, page["metadata"]["resourceVersion"]


def watch(version, kind):
    """Returns the names in the next COUNT events after `version`, which must be of this kind and in order."""
    names = []
    with connect() as connection:
        for line in send(connection, "GET", f"{PATH}?watch=true&resourceVersion={version}"):
            event = json.loads(line)
            assert event["type"] == kind, f"expected {kind}, got {line[:500]}"
            previous, version = version, event["object"]["metadata"]["resourceVersion"]
            assert int(previous) < int(version), f"version {version} follows {previous}"
            names.append(checked_name(event["object"]))
            if len(names) == COUNT:
                break
    return sorted(names)


@contextmanager
def phase(title):
    began = time.monotonic()
    yield
    print(f"kube-apiserver: {title} {COUNT} objects in {time.monotonic() - began:.0f} s", flush=True)


def main():
    await_ready()
    # Hashes, so that the objects are not written in the order of their keys.
    names = [hashlib.sha256(b"%d" % number).hexdigest()[:16] for number in range(COUNT)]
    with ThreadPoolExecutor(1) as watcher:
        with phase("created and watched"):
            events = watcher.submit(watch, list_all()[1], "ADDED")
            write_all(names, lambda name: ("POST", PATH, {"metadata": {"name": name}, "binaryData": content(name)}))
            assert events.result() == sorted(names), "the watcher has missed a creation"
        with phase("listed"):
            listed, version = list_all()
            assert listed == sorted(names), f"the list is wrong; it has {len(listed)} objects"
        with phase("deleted and watched"):
            events = watcher.submit(watch, version, "DELETED")
            write_all(names, lambda name: ("DELETE", f"{PATH}/{name}"))
            assert events.result() == sorted(names), "the watcher has missed a deletion"
    assert list_all()[0] == [], "objects are left"


if __name__ == "__main__":
    main()
