"""The features of the Redis API."""

from collections.abc import Callable, Iterable, Sequence
from io import BytesIO
from itertools import batched, chain
from typing import Any

from ..protocols import Redis
from .trial import REQUESTS, Interface, Peer, Site, Trial, expect, value
from .wire import Pipeline

type Command = Sequence[bytes | str | int]

# A command that follows each batch, and its reply. With them, replies need not be parsed while they are timed.
END, END_REPLY = ("ECHO", "end of batch"), b"$12\r\nend of batch\r\n"


def _encode(commands: Iterable[Command]) -> bytes:
    def bulk(word: bytes | str | int) -> bytes:
        data = word if isinstance(word, bytes) else str(word).encode()
        return b"$%d\r\n%b\r\n" % (len(data), data)

    return b"".join(b"*%d\r\n%b" % (len(words), b"".join(map(bulk, words))) for words in chain(commands, [END]))


def _parse(stream: BytesIO) -> Any:
    line = stream.readline()[:-2]
    match line[:1], line[1:]:
        case b"+", text:
            return text
        case b":", number:
            return int(number)
        case b"$" | b"*", b"-1":
            return None
        case b"$", length:
            return stream.read(int(length) + 2)[:-2]
        case b"*", length:
            return [_parse(stream) for _ in range(int(length))]
    raise RuntimeError(f"a Redis command got {line!r}")


def _decode(replies: bytes) -> list[Any]:
    stream = BytesIO(replies)
    found = []
    while stream.tell() < len(replies) - len(END_REPLY):
        found.append(_parse(stream))
    return found


class Connection(Pipeline):
    """A connection to the Redis API of a site."""

    def __init__(self, site: Site) -> None:
        super().__init__(site.ports[Redis.NAME])
        self.run([])

    def run(self, commands: Iterable[Command]) -> list[Any]:
        """Pipelines commands, and returns their replies."""
        return _decode(self._send(_encode(commands)))

    def time(self, trial: Trial, commands: Iterable[Command]) -> list[Any]:
        """Like `run`, but times the exchange."""
        requests = _encode(commands)
        with trial.timed():
            replies = self._send(requests)
        return _decode(replies)

    def _send(self, requests: bytes) -> bytes:
        return self.exchange(requests, lambda received: received.endswith(END_REPLY))


def names(size: int) -> list[bytes]:
    """The names of `size` keys, fields or members, in ascending order."""
    return [b"key:%08d" % number for number in range(size)]


def _values(size: int) -> list[bytes]:
    return list(map(value, range(size)))


def _fields(size: int) -> list[bytes]:
    return list(chain.from_iterable(zip(names(size), _values(size), strict=True)))


def _scores(size: int) -> list[bytes]:
    return [word for number, name in enumerate(names(size)) for word in (b"%d" % number, name)]


def _appends(stream: str, size: int) -> list[Command]:
    return [("XADD", stream, f"{number + 1}-0", "field", value(number)) for number in range(size)]


def fill(site: Site) -> None:
    """Writes N strings, and a collection of each type with N elements."""
    size = site.size
    with Connection(site) as redis:
        redis.run([("MSET", *_fields(size)), ("HSET", "hash", *_fields(size)), ("RPUSH", "list", *_values(size)),
                   ("SADD", "set", *names(size)), ("SADD", "other-set", *names(size)), ("ZADD", "zset", *_scores(size)),
                   *_appends("stream", size)])


REDIS = Interface("Redis", fill, (Redis.NAME,))


def _add(label: str, commands: Callable[[int, str], Iterable[Command]], wanted: Callable[[int], object],
         found: Callable[[list[Any]], object] = lambda replies: replies[-1]) -> None:
    """Adds a feature that pipelines commands for a size and a new key. By default, it checks the last reply."""
    @REDIS.feature(label, Peer.REDIS)
    def run(trial: Trial) -> None:
        with Connection(trial.site) as redis:
            expect(found(redis.time(trial, commands(trial.size, trial.name))), wanted(trial.size))
            redis.run([("DEL", trial.name)])


def _sorted(replies: list[Any]) -> list[bytes]:
    return sorted(replies[-1])


@REDIS.feature(f"{REQUESTS} GETs among N keys", Peer.REDIS)
def _get(trial: Trial) -> None:
    keys = names(trial.size)
    with Connection(trial.site) as redis, trial.timed():
        replies = [redis.run([("GET", keys[number])])[0] for number in trial.sample()]
    expect(replies, list(map(value, trial.sample())))


@REDIS.feature("SCAN of N keys", Peer.REDIS)
def _scan(trial: Trial) -> None:
    found = set()
    cursor = None
    with Connection(trial.site) as redis, trial.timed():
        while cursor != b"0":
            [[cursor, page]] = redis.run([("SCAN", cursor or 0, "MATCH", "key:*", "COUNT", 1000)])
            found.update(page)
    expect(sorted(found), names(trial.size))


_add("KEYS of N keys", lambda *_: [("KEYS", "key:*")], names, _sorted)
_add("N pipelined GETs", lambda size, _: (("GET", name) for name in names(size)), _values, list)
_add("MGET of N keys", lambda size, _: [("MGET", *names(size))], _values)
_add("HGETALL of N fields", lambda *_: [("HGETALL", "hash")], lambda size: list(batched(_fields(size), 2)),
     lambda replies: sorted(batched(replies[0], 2)))
_add("LRANGE of N items", lambda *_: [("LRANGE", "list", 0, -1)], _values)
_add("SMEMBERS of N members", lambda *_: [("SMEMBERS", "set")], names, _sorted)
_add("SINTER of N members", lambda *_: [("SINTER", "set", "other-set")], names, _sorted)
_add("SORT of N members", lambda *_: [("SORT", "set", "ALPHA")], names)
_add("ZRANGE of N members", lambda *_: [("ZRANGE", "zset", 0, -1, "WITHSCORES")], names, lambda replies: replies[0][::2])
_add("N pipelined ZRANKs", lambda size, _: (("ZRANK", "zset", name) for name in names(size)),
     lambda size: list(range(size)), list)
_add("XRANGE of N entries", lambda *_: [("XRANGE", "stream", "-", "+")], _values,
     lambda replies: [fields[1] for _, fields in replies[0]])
_add("script with N calls", lambda size, _: [(
    "EVAL", "local n = 0 for i = 0, ARGV[1] - 1 do n = n + redis.call('STRLEN', string.format('key:%08d', i)) end return n",
    0, size)], lambda size: sum(map(len, _values(size))))


@REDIS.feature(f"{REQUESTS} INCRs among N keys", Peer.REDIS)
def _increment(trial: Trial) -> None:
    with Connection(trial.site) as redis, trial.timed():
        replies = [redis.run([("INCR", trial.name)])[0] for _ in range(REQUESTS)]
    expect(replies, list(range(1, REQUESTS + 1)))


@REDIS.feature("SET and GET of 16 N bytes", Peer.REDIS)
def _large_value(trial: Trial) -> None:
    data = trial.large_value()
    with Connection(trial.site) as redis:
        expect(redis.time(trial, [("SET", trial.name, data), ("GET", trial.name)]), [b"OK", data])


@REDIS.feature("N pipelined PUBLISHes", Peer.REDIS)
def _publish(trial: Trial) -> None:
    requests = _encode(("PUBLISH", trial.name, name) for name in names(trial.size))
    last = names(trial.size)[-1] + b"\r\n"
    with Connection(trial.site) as redis, Connection(trial.site) as subscriber:
        subscriber.exchange(f"SUBSCRIBE {trial.name}\r\n".encode(), lambda received: received.endswith(b":1\r\n"))
        with trial.timed():
            redis.exchange(requests, lambda received: received.endswith(END_REPLY))
            messages = subscriber.exchange(b"", lambda received: received.endswith(last))
    expect([message for _, _, message in _decode(messages + END_REPLY)], names(trial.size))


_add("N pipelined SETs", lambda size, _: (("SET", *pair, "GET") for pair in batched(_fields(size), 2)), _values, list)
_add("MULTI with N INCRs", lambda size, key: [("MULTI",), *[("INCR", key)] * size, ("EXEC",)],
     lambda size: list(range(1, size + 1)))
_add("HSET of N fields", lambda size, key: [("HSET", key, *_fields(size))], int)
_add("RPUSH of N items", lambda size, key: [("RPUSH", key, *_values(size))], int)
_add("SADD of N members", lambda size, key: [("SADD", key, *names(size))], int)
_add("ZADD of N members", lambda size, key: [("ZADD", key, *_scores(size))], int)
_add("ZUNIONSTORE of N members", lambda _, key: [("ZUNIONSTORE", key, 2, "zset", "set")], int)
_add("N pipelined XADDs", lambda size, key: [*_appends(key, size), ("XLEN", key)], int)
