"""The features of etcd's API over gRPC. The other interfaces to these keys use `Store` to prepare and check."""

from itertools import batched

from ..grpc import Client, decode, field, repeated
from .trial import (
    REQUESTS,
    TIMEOUT_SECONDS,
    Interface,
    Peer,
    Site,
    Trial,
    expect,
    value,
)

PREFIX = b"/data/"
FOLDER_KEYS = 100
TXN_OPERATIONS_MAX = 128
LEASE_SECONDS = 3600
RANGE, PUT, TXN = (f"/etcdserverpb.KV/{method}" for method in ("Range", "Put", "Txn"))

type Pairs = dict[bytes, bytes]


def key(number: int, prefix: bytes = PREFIX) -> bytes:
    """The key of an entry. Keys sort by their numbers, and form folders."""
    return b"%bfolder-%05d/key-%08d" % (prefix, number // FOLDER_KEYS, number)


def pairs(size: int, prefix: bytes = PREFIX, edition: int = 0) -> Pairs:
    """The keys and values of `size` entries."""
    return {key(number, prefix): value(number, edition) for number in range(size)}


def own_prefix(trial: Trial) -> bytes:
    """The prefix of the keys that a trial writes."""
    return f"/{trial.name}/".encode()


def prefix_end(prefix: bytes) -> bytes:
    """The end of the range of a prefix."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


def _range(prefix: bytes = PREFIX) -> bytes:
    return field(1, prefix) + field(2, prefix_end(prefix))


def _decode_pairs(messages: list[bytes]) -> Pairs:
    return {pair[1]: pair.get(5, b"") for pair in map(decode, messages)}


def _transactions(written: Pairs, lease: int = 0) -> list[bytes]:
    puts = (field(2, field(2, field(1, name) + field(2, data) + field(3, lease))) for name, data in written.items())
    return [b"".join(batch) for batch in batched(puts, TXN_OPERATIONS_MAX)]


class Store(Client):
    """A connection to the keys of a site."""

    def __init__(self, site: Site) -> None:
        super().__init__(site.endpoint, TIMEOUT_SECONDS)
        # Completes the handshake, so that no trial includes it.
        self.revision()

    def revision(self) -> int:
        """The current revision."""
        return self.get()[1]

    def write(self, written: Pairs, lease: int = 0) -> int:
        """Puts keys in as few transactions as etcd allows, and returns the last revision."""
        for request in _transactions(written, lease):
            self.unary(TXN, request)
        return self.revision()

    def read(self, prefix: bytes) -> Pairs:
        """All pairs of a prefix."""
        return _decode_pairs(repeated(self.unary(RANGE, _range(prefix)), 2))

    def grant(self) -> int:
        """The id of a new lease."""
        return self.call("/etcdserverpb.Lease/LeaseGrant", field(1, LEASE_SECONDS))[2]


def fill(site: Site) -> None:
    """Writes the keys below PREFIX."""
    with Store(site) as store:
        store.write(pairs(site.size))


GRPC = Interface("gRPC", fill)


@GRPC.feature(f"{REQUESTS} gets among N keys", Peer.ETCD)
def _get(trial: Trial) -> None:
    with Store(trial.site) as store, trial.timed():
        responses = [store.unary(RANGE, field(1, key(number))) for number in trial.sample()]
    expect([decode(decode(response)[2])[5] for response in responses], list(map(value, trial.sample())))


def _add_range(label: str, options: bytes, wanted: slice, has_values: bool = True, path: str = RANGE) -> None:
    """Adds a feature that reads the range of PREFIX with further fields, and expects a slice of its keys."""
    @GRPC.feature(label, Peer.ETCD)
    def run(trial: Trial) -> None:
        with Store(trial.site) as store, trial.timed():
            responses = list(store.responses(path, _range() + options))
        if path != RANGE:
            responses = [decode(response)[1] for response in responses]
        found = _decode_pairs([pair for response in responses for pair in repeated(response, 2)])
        expect(list(found.items()), [(name, data if has_values else b"") for name, data in pairs(trial.size).items()][wanted])
        expect(decode(responses[-1])[4], trial.size)


_add_range("range of N keys", b"", slice(None))
_add_range("range of N keys, streamed", b"", slice(None), path="/etcdserverpb.KV/RangeStream")
_add_range("range of N keys, without values", field(8, True), slice(None), has_values=False)
_add_range("count of N keys", field(9, True), slice(0))
_add_range("first 10 of N keys", field(3, 10), slice(10))
_add_range("last 10 of N keys", field(3, 10) + field(5, 2), slice(None, -11, -1))


@GRPC.feature("N keys in pages of 500", Peer.ETCD)
def _pages(trial: Trial) -> None:
    requests = [field(1, key(first)) + field(2, prefix_end(PREFIX)) + field(3, 500) for first in range(0, trial.size, 500)]
    with Store(trial.site) as store, trial.timed():
        responses = [store.unary(RANGE, request) for request in requests]
    expect(_decode_pairs([pair for response in responses for pair in repeated(response, 2)]), pairs(trial.size))


@GRPC.feature("watch replays N events", Peer.ETCD)
def _watch(trial: Trial) -> None:
    last = key(trial.size - 1)
    responses = []
    with Store(trial.site) as store, trial.timed():
        for response in store.responses("/etcdserverpb.Watch/Watch", field(1, _range() + field(3, 1))):
            responses.append(response)
            if last in response:
                break
    events = [event for response in responses for event in repeated(response, 11)]
    expect(_decode_pairs([decode(event)[2] for event in events]), pairs(trial.size))


@GRPC.feature("hash of N keys", Peer.ETCD)
def _hash(trial: Trial) -> None:
    with Store(trial.site) as store:
        # A new revision, so that no server can reuse an earlier hash.
        revision = store.write({own_prefix(trial): b""})
        with trial.timed():
            response = store.call("/etcdserverpb.Maintenance/HashKV", b"")
    expect((2 in response, response[4]), (True, revision))


@GRPC.feature("compaction of N old versions", Peer.ETCD)
def _compact(trial: Trial) -> None:
    with Store(trial.site) as store:
        revision = store.write(pairs(trial.size))
        with trial.timed():
            store.compact(revision)
        expect(list(store.responses(RANGE, _range() + field(4, revision - 1))), [])
        expect(store.read(PREFIX), pairs(trial.size))


@GRPC.feature(f"{REQUESTS} compare-and-puts among N keys", Peer.ETCD)
def _compare_and_put(trial: Trial) -> None:
    def request(number: int) -> bytes:
        has_value = field(2, 3) + field(3, key(number)) + field(7, value(number))
        return field(1, has_value) + _transactions({key(number): value(number)})[0]

    with Store(trial.site) as store, trial.timed():
        responses = [store.call(TXN, request(number)) for number in trial.sample()]
    expect([response.get(2) for response in responses], [True] * REQUESTS)


@GRPC.feature(f"{REQUESTS} locks and unlocks among N keys", Peer.ETCD)
def _lock(trial: Trial) -> None:
    with Store(trial.site) as store:
        request = field(1, trial.name.encode()) + field(2, store.grant())
        before = store.revision()
        with trial.timed():
            for _ in range(REQUESTS):
                held = store.call("/v3lockpb.Lock/Lock", request)[2]
                store.call("/v3lockpb.Lock/Unlock", field(1, held))
        expect(store.revision() - before, 2 * REQUESTS)


@GRPC.feature("put and get of 16 N bytes", Peer.ETCD)
def _large_value(trial: Trial) -> None:
    data = trial.large_value()
    with Store(trial.site) as store, trial.timed():
        store.unary(PUT, field(1, own_prefix(trial)) + field(2, data))
        found = store.read(own_prefix(trial))
    expect(found, {own_prefix(trial): data})


@GRPC.feature("N puts in transactions", Peer.ETCD)
def _put(trial: Trial) -> None:
    written = pairs(trial.size, own_prefix(trial))
    requests = _transactions(written)
    with Store(trial.site) as store:
        with trial.timed():
            for request in requests:
                store.unary(TXN, request)
        expect(store.read(own_prefix(trial)), written)


@GRPC.feature("deletion of N keys", Peer.ETCD)
def _delete(trial: Trial) -> None:
    with Store(trial.site) as store:
        store.write(pairs(trial.size, own_prefix(trial)))
        with trial.timed():
            response = store.call("/etcdserverpb.KV/DeleteRange", _range(own_prefix(trial)))
        expect((response[2], store.read(own_prefix(trial))), (trial.size, {}))


@GRPC.feature("revocation of a lease with N keys", Peer.ETCD)
def _revoke(trial: Trial) -> None:
    with Store(trial.site) as store:
        lease = store.grant()
        store.write(pairs(trial.size, own_prefix(trial)), lease)
        with trial.timed():
            store.call("/etcdserverpb.Lease/LeaseRevoke", field(1, lease))
        expect(store.read(own_prefix(trial)), {})
