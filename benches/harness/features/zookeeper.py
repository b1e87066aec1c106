"""The features of the ZooKeeper API."""

import struct
from collections.abc import Sequence
from enum import IntEnum

from ..protocols import ZooKeeper, sized
from .trial import REQUESTS, Interface, Peer, Site, Trial, expect, value
from .wire import Pipeline

PARENT = "/data"
PERSISTENT, EPHEMERAL = 0, 1
ANY_VERSION = struct.pack(">i", -1)
# The length of a frame, and the xid, zxid and error of a response.
HEADER = struct.Struct(">iiqi")
MULTI_HEADER = struct.Struct(">i?i")
# A multi has a tenth of N operations, which keeps it within ZooKeeper's limit of 1 MiB.
MULTI_DIVISOR = 10


class Op(IntEnum):
    """The operation codes."""

    CREATE = 1
    GET_DATA = 4
    SET_DATA = 5
    GET_CHILDREN = 8
    MULTI = 14
    CLOSE_SESSION = -11


type Request = tuple[Op, bytes]


def children(size: int, parent: str = PARENT) -> list[str]:
    """The paths of `size` children, in ascending order."""
    return [f"{parent}/node-{number:08}" for number in range(size)]


def _create(path: str, data: bytes = b"", mode: int = PERSISTENT) -> Request:
    return Op.CREATE, sized(path.encode()) + sized(data) + ZooKeeper.OPEN_ACL + struct.pack(">i", mode)


def _creates(size: int, parent: str, mode: int = PERSISTENT) -> list[Request]:
    return [_create(parent), *(_create(path, value(number), mode) for number, path in enumerate(children(size, parent)))]


def _read(op: Op, path: str, watches: bool = False) -> Request:
    return op, sized(path.encode()) + bytes([watches])


def _set(path: str, data: bytes) -> Request:
    return Op.SET_DATA, sized(path.encode()) + sized(data) + ANY_VERSION


def _encode(requests: Sequence[Request]) -> bytes:
    return b"".join(sized(struct.pack(">ii", xid, op) + body) for xid, (op, body) in enumerate(requests, 1))


def _buffer(body: bytes, start: int = 0) -> bytes:
    return body[start + 4:start + 4 + int.from_bytes(body[start:start + 4])]


class Session(Pipeline):
    """A session with the ZooKeeper API of a site."""

    def __init__(self, site: Site) -> None:
        super().__init__(site.ports[ZooKeeper.NAME])
        self._frames(b"".join(ZooKeeper().handshake()), 1)

    def run(self, requests: Sequence[Request]) -> list[bytes]:
        """Pipelines requests, and returns the bodies of their responses."""
        return self.send(_encode(requests), len(requests))

    def time(self, trial: Trial, requests: Sequence[Request]) -> list[bytes]:
        """Like `run`, but times the exchange."""
        encoded = _encode(requests)
        with trial.timed():
            return self.send(encoded, len(requests))

    def send(self, encoded: bytes, count: int) -> list[bytes]:
        """Sends encoded requests, and returns the bodies of the next `count` responses or events."""
        frames = self._frames(encoded, count)
        expect({HEADER.unpack_from(frame)[3] for frame in frames}, {0})
        return [frame[HEADER.size:] for frame in frames]

    def child_count(self, path: str) -> int:
        """The number of children of a znode."""
        return int.from_bytes(self.run([_read(Op.GET_CHILDREN, path)])[0][:4])

    def _frames(self, encoded: bytes, count: int) -> list[bytes]:
        frames: list[bytes] = []

        def is_complete(received: bytearray) -> bool:
            while len(received) >= (end := 4 + int.from_bytes(received[:4])):
                frames.append(bytes(received[:end]))
                del received[:end]
            return len(frames) >= count

        self.exchange(encoded, is_complete)
        return frames


def fill(site: Site) -> None:
    """Creates N children of PARENT."""
    with Session(site) as session:
        session.run(_creates(site.size, PARENT))


ZOOKEEPER = Interface("ZooKeeper", fill, (ZooKeeper.NAME,))


@ZOOKEEPER.feature(f"{REQUESTS} reads among N znodes", Peer.ZOOKEEPER)
def _get(trial: Trial) -> None:
    paths = children(trial.size)
    with Session(trial.site) as session, trial.timed():
        bodies = [session.run([_read(Op.GET_DATA, paths[number])])[0] for number in trial.sample()]
    expect(list(map(_buffer, bodies)), list(map(value, trial.sample())))


@ZOOKEEPER.feature("N pipelined reads", Peer.ZOOKEEPER)
def _get_all(trial: Trial) -> None:
    with Session(trial.site) as session:
        bodies = session.time(trial, [_read(Op.GET_DATA, path) for path in children(trial.size)])
    expect(list(map(_buffer, bodies)), list(map(value, range(trial.size))))


@ZOOKEEPER.feature("list of N children", Peer.ZOOKEEPER)
def _list(trial: Trial) -> None:
    names = [path.removeprefix(f"{PARENT}/").encode() for path in children(trial.size)]
    with Session(trial.site) as session:
        [body] = session.time(trial, [_read(Op.GET_CHILDREN, PARENT)])
    expect(sorted(_buffer(body, start) for start in range(4, len(body), 4 + len(names[0]))), names)


@ZOOKEEPER.feature(f"{REQUESTS} creations among N children", Peer.ZOOKEEPER)
def _create_some(trial: Trial) -> None:
    with Session(trial.site) as session:
        before = session.child_count(PARENT)
        with trial.timed():
            for number in range(REQUESTS):
                session.run([_create(f"{PARENT}/{trial.name}-{number}", value(number))])
        expect(session.child_count(PARENT) - before, REQUESTS)


@ZOOKEEPER.feature("write and read of 16 N bytes", Peer.ZOOKEEPER)
def _large_value(trial: Trial) -> None:
    data = trial.large_value()
    with Session(trial.site) as session:
        bodies = session.time(trial, [_create(f"/{trial.name}", data), _read(Op.GET_DATA, f"/{trial.name}")])
    expect(_buffer(bodies[1]), data)


@ZOOKEEPER.feature("N pipelined writes that fire watches", Peer.ZOOKEEPER)
def _watch(trial: Trial) -> None:
    paths = children(trial.size)
    writes = _encode([_set(path, value(number)) for number, path in enumerate(paths)])
    with Session(trial.site) as watcher, Session(trial.site) as writer:
        watcher.run([_read(Op.GET_DATA, path, watches=True) for path in paths])
        with trial.timed():
            writer.send(writes, trial.size)
            events = watcher.send(b"", trial.size)
    expect([_buffer(event, 8).decode() for event in events], paths)


@ZOOKEEPER.feature("N pipelined creations", Peer.ZOOKEEPER)
def _create_all(trial: Trial) -> None:
    with Session(trial.site) as session:
        session.time(trial, _creates(trial.size, f"/{trial.name}"))
        expect(session.child_count(f"/{trial.name}"), trial.size)


@ZOOKEEPER.feature(f"multi with N / {MULTI_DIVISOR} creations", Peer.ZOOKEEPER)
def _multi(trial: Trial) -> None:
    count = trial.size // MULTI_DIVISOR
    operations = b"".join(MULTI_HEADER.pack(op, False, -1) + body for op, body in _creates(count, f"/{trial.name}"))
    with Session(trial.site) as session:
        session.time(trial, [(Op.MULTI, operations + MULTI_HEADER.pack(-1, True, -1))])
        expect(session.child_count(f"/{trial.name}"), count)


@ZOOKEEPER.feature("end of a session with N ephemeral znodes", Peer.ZOOKEEPER)
def _close(trial: Trial) -> None:
    with Session(trial.site) as owner, Session(trial.site) as observer:
        owner.run(_creates(trial.size, f"/{trial.name}", EPHEMERAL))
        owner.time(trial, [(Op.CLOSE_SESSION, b"")])
        expect(observer.child_count(f"/{trial.name}"), 0)
