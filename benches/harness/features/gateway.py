"""The features of etcd's JSON gateway."""

import json
from base64 import b64decode, b64encode
from collections.abc import Iterable
from itertools import batched

from .etcd_grpc import (
    PREFIX,
    TXN_OPERATIONS_MAX,
    Pairs,
    Store,
    fill,
    key,
    own_prefix,
    pairs,
    prefix_end,
)
from .trial import REQUESTS, Interface, Peer, Trial, expect, value
from .wire import Http

GATEWAY = Interface("JSON", fill)


def key_range(prefix: bytes = PREFIX) -> dict[str, bytes]:
    """The fields of a request for all keys of a prefix."""
    return {"key": prefix, "range_end": prefix_end(prefix)}


def decode_pairs(found: Iterable[dict[str, str]]) -> Pairs:
    """Decodes pairs as the gateway and `get -w json` print them."""
    return {b64decode(pair["key"]): b64decode(pair.get("value", "")) for pair in found}


@GATEWAY.feature(f"{REQUESTS} gets among N keys", Peer.ETCD)
def _get(trial: Trial) -> None:
    with Http(trial.site.endpoint) as http, trial.timed():
        found = [http.call("/v3/kv/range", {"key": key(number)})["kvs"][0] for number in trial.sample()]
    expect(decode_pairs(found), {key(number): value(number) for number in trial.sample()})


@GATEWAY.feature("range of N keys", Peer.ETCD)
def _range(trial: Trial) -> None:
    with Http(trial.site.endpoint) as http, trial.timed():
        response = http.open("/v3/kv/range", key_range()).read()
    expect(decode_pairs(json.loads(response)["kvs"]), pairs(trial.size))


@GATEWAY.feature("watch replays N events", Peer.ETCD)
def _watch(trial: Trial) -> None:
    last = b64encode(key(trial.size - 1))
    lines = []
    with Http(trial.site.endpoint) as http, trial.timed():
        for line in http.open("/v3/watch", {"create_request": {**key_range(), "start_revision": 1}}):
            lines.append(line)
            if last in line:
                break
    events = [event for line in lines for event in json.loads(line)["result"].get("events", [])]
    expect(decode_pairs(event["kv"] for event in events), pairs(trial.size))


@GATEWAY.feature(f"{REQUESTS} puts among N keys", Peer.ETCD)
def _put(trial: Trial) -> None:
    written = pairs(REQUESTS, own_prefix(trial))
    with Http(trial.site.endpoint) as http, trial.timed():
        for name, data in written.items():
            http.call("/v3/kv/put", {"key": name, "value": data})
    with Store(trial.site) as store:
        expect(store.read(own_prefix(trial)), written)


@GATEWAY.feature("put and get of 16 N bytes", Peer.ETCD)
def _large_value(trial: Trial) -> None:
    data = trial.large_value()
    with Http(trial.site.endpoint) as http, trial.timed():
        http.call("/v3/kv/put", {"key": own_prefix(trial), "value": data})
        response = http.call("/v3/kv/range", {"key": own_prefix(trial)})
    expect(decode_pairs(response["kvs"]), {own_prefix(trial): data})


@GATEWAY.feature("N puts in transactions", Peer.ETCD)
def _transactions(trial: Trial) -> None:
    written = pairs(trial.size, own_prefix(trial))
    puts = [{"request_put": {"key": name, "value": data}} for name, data in written.items()]
    with Http(trial.site.endpoint) as http, trial.timed():
        for batch in batched(puts, TXN_OPERATIONS_MAX):
            http.open("/v3/kv/txn", {"success": batch}).read()
    with Store(trial.site) as store:
        expect(store.read(own_prefix(trial)), written)
