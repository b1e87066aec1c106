"""The requests that the console's page sends. The browser's own work is not measured."""

from base64 import b64decode
from collections.abc import Iterator
from typing import Any

from ..protocols import DynamoDb, Redis, ZooKeeper
from . import dynamodb, etcd_grpc, redis, zookeeper
from .etcd_grpc import Store, key, own_prefix, pairs
from .gateway import decode_pairs, key_range
from .trial import Interface, Site, Trial, expect, value
from .wire import Http

API = "/console/api/"
# The sizes of the page's lists.
TREE_KEYS, PAGE_ENTRIES = 500, 100
# There is a lease for every tenth entry, because each takes a flush to prepare.
LEASES_DIVISOR = 10


def _fill(site: Site) -> None:
    for api in (etcd_grpc, redis, zookeeper, dynamodb):
        api.fill(site)


CONSOLE = Interface("console", _fill, (Redis.NAME, ZooKeeper.NAME, DynamoDb.NAME))


def _time(trial: Trial, name: str, request: object = None) -> Any:
    with Http(trial.site.endpoint) as http, trial.timed():
        return http.call(API + name, request)


def _time_pages(trial: Trial, name: str, request: dict[str, object], cursor: str) -> list[Any]:
    """Times a listing to its end. Each page's `next` goes into the field `cursor` of the next request."""
    def pages(http: Http) -> Iterator[Any]:
        yield (page := http.call(API + name, request))
        while page["next"] is not None:
            yield (page := http.call(API + name, request | {cursor: page["next"]}))

    with Http(trial.site.endpoint) as http, trial.timed():
        return list(pages(http))


@CONSOLE.feature("overview with N keys")
def _overview(trial: Trial) -> None:
    with Http(trial.site.endpoint) as http, trial.timed():
        script = http.open("/console/console.js").read()
        cluster = http.call(API + "cluster")
        timelines = http.call(API + "timeline")
    expect((bool(script), [member["error"] for member in cluster["members"]], len(timelines)), (True, [None], 1))


@CONSOLE.feature("first page of a tree of N keys")
def _tree(trial: Trial) -> None:
    page = _time(trial, "v3/kv/range", {**key_range(), "limit": TREE_KEYS, "keys_only": True, "serializable": True})
    expect(list(decode_pairs(page["kvs"])), list(pairs(trial.size))[:TREE_KEYS])


@CONSOLE.feature("search among N keys")
def _search(trial: Trial) -> None:
    wanted = key(trial.size - 1)
    pages = _time_pages(trial, "etcd/keys", {**key_range(), "search": wanted.decode()}, "key")
    expect([b64decode(name) for page in pages for name in page["keys"]], [wanted])


@CONSOLE.feature("first page of the history of N keys")
def _history(trial: Trial) -> None:
    page = _time(trial, "v3/history/list-with-messages", {**key_range(), "limit": PAGE_ENTRIES})
    newest = dict(list(pairs(trial.size).items())[-PAGE_ENTRIES:])
    expect(decode_pairs(change["event"]["kv"] for change in page["changes"]), newest)


@CONSOLE.feature("search among N Redis keys")
def _redis_search(trial: Trial) -> None:
    wanted = redis.names(trial.size)[-1]
    pages = _time_pages(trial, "redis/keys", {"database": 0, "prefix": b"", "search": wanted.decode()}, "cursor")
    expect([b64decode(found["name"]["base64"]) for page in pages for found in page["keys"]], [wanted])


@CONSOLE.feature("all pages of a Redis hash of N fields")
def _redis_hash(trial: Trial) -> None:
    pages = _time_pages(trial, "redis/value", {"database": 0, "key": b"hash"}, "cursor")
    expect(sorted(b64decode(row["cells"][0]["base64"]) for page in pages for row in page["rows"]), redis.names(trial.size))


@CONSOLE.feature("all pages of N znodes")
def _znodes(trial: Trial) -> None:
    pages = _time_pages(trial, "zookeeper/children", {"path": zookeeper.PARENT, "search": ""}, "after")
    expect([znode["path"] for page in pages for znode in page["znodes"]], zookeeper.children(trial.size))


@CONSOLE.feature("search among N znodes")
def _znode_search(trial: Trial) -> None:
    wanted = zookeeper.children(trial.size)[-1]
    pages = _time_pages(trial, "zookeeper/children", {"path": "/", "search": wanted[1:]}, "after")
    expect([znode["path"] for page in pages for znode in page["znodes"]], [wanted])


@CONSOLE.feature("first page of a table of N items")
def _table(trial: Trial) -> None:
    page = _time(trial, "dynamodb/Scan", {"TableName": dynamodb.TABLE, "Limit": PAGE_ENTRIES})
    expect(page["Items"], list(map(dynamodb.item, range(min(trial.size, PAGE_ENTRIES)))))


@CONSOLE.feature(f"list of N / {LEASES_DIVISOR} leases")
def _leases(trial: Trial) -> None:
    count = trial.size // LEASES_DIVISOR
    with Store(trial.site) as store, Http(trial.site.endpoint) as http:
        for number in range(len(http.call("/v3/lease/leases", {}).get("leases", [])), count):
            store.write({key(number, own_prefix(trial)): value(number)}, store.grant())
    expect(_time(trial, "leases")["lease_count"], count)


@CONSOLE.feature("import of N keys")
def _import(trial: Trial) -> None:
    written = pairs(trial.size, own_prefix(trial))
    _time(trial, "v3/bulk/guarded-import", {"keys": [{"key": name, "value": data} for name, data in written.items()]})
    with Store(trial.site) as store:
        expect(store.read(own_prefix(trial)), written)


@CONSOLE.feature("preview of a rollback of N keys")
def _rollback(trial: Trial) -> None:
    prefix = own_prefix(trial)
    with Store(trial.site) as store:
        revision = store.write(pairs(trial.size, prefix))
        store.write(pairs(trial.size, prefix, edition=1))
    preview = _time(trial, "v3/history/rollback", {**key_range(prefix), "revision": revision, "dry_run": True})
    expect(decode_pairs(change["kv"] for change in preview["changes"]), pairs(trial.size, prefix))
