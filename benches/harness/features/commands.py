"""The commands of quoratectl. Their peers are etcd's own programs, or the same command with etcd as the server."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from ..server import Cluster
from .etcd_grpc import PREFIX, Pairs, Store, fill, key, own_prefix, pairs
from .gateway import decode_pairs
from .trial import TIMEOUT_SECONDS, Interface, Peer, Trial, expect, value, wait_until

KEYS = Interface("quoratectl", fill)
# These have servers of their own, because their cost depends on all that was ever written.
BACKUPS = Interface("quoratectl", fill)

# Variables of the calling shell would otherwise configure the programs.
ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith(("ETCD", "QUORATE"))}
# The history of one key has a tenth of N revisions, because each takes a flush to prepare.
VERSIONS_DIVISOR = 10

type Word = str | bytes | Path


def _command(trial: Trial, words: tuple[Word, ...], counterpart: str | None = None) -> list[Word]:
    """A command line of quoratectl. On the peer, `counterpart` replaces it with one of etcd's programs."""
    site = trial.site
    program = Path(site.options.etcd).with_name(counterpart) if site.is_peer and counterpart else site.options.ctl
    if counterpart == "etcdutl":
        return [program, *words]
    return [program, f"--endpoints={site.endpoint}", f"--command-timeout={TIMEOUT_SECONDS}s", *words]


def _run(trial: Trial, *words: Word, counterpart: str | None = None) -> bytes:
    """Runs a command, and returns its output."""
    done = subprocess.run(_command(trial, words, counterpart), stdin=subprocess.DEVNULL, capture_output=True,
                          env=ENVIRONMENT, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"exit code {done.returncode}: {done.stderr.decode()[-500:]}")
    return done.stdout


def _time(trial: Trial, *words: Word, counterpart: str | None = None) -> bytes:
    with trial.timed():
        return _run(trial, *words, counterpart=counterpart)


@contextmanager
def _running(trial: Trial, *words: Word) -> Iterator[int]:
    """Runs a command until the end of the block, and yields its process id."""
    with subprocess.Popen(_command(trial, words), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                          stderr=subprocess.DEVNULL, env=ENVIRONMENT) as process:
        try:
            yield process.pid
        finally:
            process.kill()


def _expect_stored(trial: Trial, wanted: Pairs) -> None:
    with Store(trial.site) as store:
        expect(store.read(own_prefix(trial)), wanted)


def _prepare(trial: Trial, edition: int = 0) -> int:
    """Writes N keys below the trial's prefix, and returns the revision."""
    with Store(trial.site) as store:
        return store.write(pairs(trial.size, own_prefix(trial), edition))


def _files(directory: Path) -> Pairs:
    """The files below a directory, as keys below PREFIX."""
    return {PREFIX + bytes(file.relative_to(directory)): file.read_bytes() for file in directory.glob("folder-*/*")}


# --- reading -------------------------------------------------------------------------------------

@KEYS.feature("get of one of N keys", Peer.ETCDCTL)
def _get_one(trial: Trial) -> None:
    expect(_time(trial, "get", key(0), counterpart="etcdctl").split(), [key(0), value(0)])


@KEYS.feature("get of N keys", Peer.ETCDCTL)
def _get(trial: Trial) -> None:
    lines = _time(trial, "get", "--prefix", PREFIX, counterpart="etcdctl").split()
    expect(dict(zip(lines[::2], lines[1::2], strict=True)), pairs(trial.size))


@KEYS.feature("get of N keys as JSON", Peer.ETCDCTL)
def _get_json(trial: Trial) -> None:
    output = _time(trial, "get", "--prefix", PREFIX, "-w", "json", counterpart="etcdctl")
    expect(decode_pairs(json.loads(output)["kvs"]), pairs(trial.size))


@KEYS.feature("ls of N keys in folders of 100", Peer.ETCD)
def _ls(trial: Trial) -> None:
    expect(_time(trial, "ls", PREFIX).count(b"folder-"), len({name.rpartition(b"/")[0] for name in pairs(trial.size)}))


@KEYS.feature("tree of N keys", Peer.ETCD)
def _tree(trial: Trial) -> None:
    expect(_time(trial, "tree", PREFIX).count(b"key-"), trial.size)


@KEYS.feature("export of N keys as YAML", Peer.ETCD)
def _export(trial: Trial) -> None:
    lines = _time(trial, "export", PREFIX).replace(b'"', b"").splitlines()
    expect(dict(line.split(b": ") for line in lines), pairs(trial.size))


@KEYS.feature("export of N keys at an earlier revision", Peer.ETCD)
def _export_earlier(trial: Trial) -> None:
    with Store(trial.site) as store:
        revision = store.write({own_prefix(trial): b""}) - 1
    expect(_time(trial, "export", PREFIX, f"--rev={revision}").count(b"value-"), trial.size)


@KEYS.feature("export of N keys as files", Peer.ETCD)
def _export_files(trial: Trial) -> None:
    _time(trial, "export", "--format=files", PREFIX, trial.directory / "files")
    expect(_files(trial.directory / "files"), pairs(trial.size))


@KEYS.feature("history of N keys")
def _history(trial: Trial) -> None:
    expect(_time(trial, "history", "--prefix", PREFIX).count(b"value-"), trial.size)


@KEYS.feature("history of one of N keys")
def _history_of_one(trial: Trial) -> None:
    expect(_time(trial, "history", key(0)).count(value(0)), 1)


def _add_sync(layout: str) -> None:
    def words(trial: Trial) -> tuple[Word, ...]:
        return "sync", f"--layout={layout}", PREFIX, trial.directory / "files"

    @KEYS.feature(f"sync of N keys, {layout} layout")
    def once(trial: Trial) -> None:
        _time(trial, *words(trial), "--once")
        expect(_files(trial.directory / "files"), pairs(trial.size))

    @KEYS.feature(f"sync of a change among N keys, {layout} layout")
    def change(trial: Trial) -> None:
        # The command runs once a revision is complete.
        done = trial.directory / "done"
        with _running(trial, *words(trial), "--", "touch", done) as pid, Store(trial.site) as store:
            wait_until(done.exists)
            done.unlink()
            with trial.timed(pid):
                store.write({key(0): value(0, 1)})
                wait_until(done.exists)
            expect(_files(trial.directory / "files"), pairs(trial.size) | {key(0): value(0, 1)})
            store.write({key(0): value(0)})


_add_sync("link")
_add_sync("volume")


# --- writing -------------------------------------------------------------------------------------

@KEYS.feature("put of one key", Peer.ETCDCTL)
def _put(trial: Trial) -> None:
    _time(trial, "put", own_prefix(trial), value(0), counterpart="etcdctl")
    _expect_stored(trial, {own_prefix(trial): value(0)})


@KEYS.feature(f"history of a key with N / {VERSIONS_DIVISOR} versions")
def _versions(trial: Trial) -> None:
    count = max(1, trial.size // VERSIONS_DIVISOR)
    with Store(trial.site) as store:
        for edition in range(count):
            store.write({own_prefix(trial): value(0, edition)})
    expect(len(json.loads(_time(trial, "history", own_prefix(trial), "-w", "json"))["revisions"]), count)


def _write_input(trial: Trial, suffix: str, line: str) -> Path:
    """Writes N entries into a file, each as `line` with its name and value."""
    file = trial.directory / f"input.{suffix}"
    file.write_text("".join(line.format(name.decode(), data.decode()) for name, data in pairs(trial.size, b"").items()))
    return file


def _write_json(trial: Trial) -> Path:
    file = trial.directory / "input.json"
    file.write_text(json.dumps({name.decode(): data.decode() for name, data in pairs(trial.size, b"").items()}))
    return file


def _write_yaml(trial: Trial) -> Path:
    return _write_input(trial, "yaml", "{}: {}\n")


def _write_files(trial: Trial) -> Path:
    for name, data in pairs(trial.size, b"").items():
        file = trial.directory / name.decode()
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(data)
    return trial.directory


def _add_import(kind: str, write: Callable[[Trial], Path], peer: Peer | None = None) -> None:
    @KEYS.feature(f"import of N keys, {kind}", peer)
    def run(trial: Trial) -> None:
        _time(trial, "import", write(trial), f"--format={kind}", b"--prefix=" + own_prefix(trial), "--yes", *_split(trial))
        _expect_stored(trial, pairs(trial.size, own_prefix(trial)))


def _split(trial: Trial) -> list[str]:
    """The flag that etcd needs for more than one transaction."""
    return ["--split"] if trial.site.is_peer else []


_add_import("yaml", _write_yaml, Peer.ETCD)
_add_import("json", _write_json)
_add_import("toml", lambda trial: _write_input(trial, "toml", '"{}" = "{}"\n'))
_add_import("properties", lambda trial: _write_input(trial, "properties", "{}={}\n"))
_add_import("files", _write_files)


@KEYS.feature("import that changes one of N keys", Peer.ETCD)
def _import_again(trial: Trial) -> None:
    prefix = own_prefix(trial)
    with Store(trial.site) as store:
        store.write(pairs(trial.size, prefix) | {key(0, prefix): value(0, 1)})
    _time(trial, "import", _write_yaml(trial), b"--prefix=" + prefix, b"--prune=" + prefix, "--yes", *_split(trial))
    _expect_stored(trial, pairs(trial.size, prefix))


@KEYS.feature("copy of N keys", Peer.ETCD)
def _copy(trial: Trial) -> None:
    _time(trial, "copy", PREFIX, own_prefix(trial), "--yes", *_split(trial))
    _expect_stored(trial, pairs(trial.size, own_prefix(trial)))


@KEYS.feature("diff of N changed keys", Peer.ETCD)
def _diff(trial: Trial) -> None:
    revision = _prepare(trial)
    _prepare(trial, edition=1)
    expect(_time(trial, "diff", own_prefix(trial), str(revision)).count(b"value-"), 2 * trial.size)


@KEYS.feature("rollback of N keys")
def _rollback(trial: Trial) -> None:
    revision = _prepare(trial)
    _prepare(trial, edition=1)
    _time(trial, "rollback", own_prefix(trial), f"--to={revision}", "--yes")
    _expect_stored(trial, pairs(trial.size, own_prefix(trial)))


def _change_one(trial: Trial) -> int:
    """Writes N keys, changes one of them, and returns the revision of that change."""
    _prepare(trial)
    with Store(trial.site) as store:
        return store.write({key(0, own_prefix(trial)): value(0, 1)})


@KEYS.feature("rollback of one of N keys")
def _rollback_one(trial: Trial) -> None:
    _time(trial, "rollback", own_prefix(trial), f"--to={_change_one(trial) - 1}", "--yes")
    _expect_stored(trial, pairs(trial.size, own_prefix(trial)))


@KEYS.feature("undo of one of N keys", Peer.ETCD)
def _undo(trial: Trial) -> None:
    _time(trial, "undo", str(_change_one(trial)), b"--prefix=" + own_prefix(trial), "--yes")
    _expect_stored(trial, pairs(trial.size, own_prefix(trial)))


@KEYS.feature("undo of N keys")
def _undo_all(trial: Trial) -> None:
    revision = _prepare(trial, edition=1) + 1
    _run(trial, "copy", PREFIX, own_prefix(trial), "--yes")
    _time(trial, "undo", str(revision), b"--prefix=" + own_prefix(trial), "--yes")
    _expect_stored(trial, pairs(trial.size, own_prefix(trial), edition=1))


# --- snapshots and backups -----------------------------------------------------------------------

def _save(trial: Trial) -> Path:
    file = trial.directory / "snapshot.db"
    _run(trial, "snapshot", "save", file, counterpart="etcdctl")
    return file


def _status(trial: Trial, file: Path) -> int:
    """The number of keys in a snapshot."""
    return json.loads(_run(trial, "snapshot", "status", file, "-w", "json", counterpart="etcdutl"))["totalKey"]


def _time_restore(trial: Trial, *words: Word, counterpart: str | None = None) -> None:
    """Times a restore, and checks the keys of a member that starts from it."""
    original = trial.site.cluster
    restored = Cluster(original.name, original.binary, 1, original.flags)
    peer = f"http://127.0.0.1:{restored.peers[0]}"
    try:
        _time(trial, *words, "--name=m1", f"--initial-cluster=m1={peer}", f"--initial-advertise-peer-urls={peer}",
              "--data-dir", Path(restored.directory, "m1"), counterpart=counterpart)
        restored.start()
        with Store(replace(trial.site, cluster=restored)) as copy, Store(trial.site) as store:
            expect(copy.read(PREFIX), store.read(PREFIX))
    finally:
        restored.__exit__()


@BACKUPS.feature("snapshot save of N keys", Peer.ETCDCTL)
def _snapshot_save(trial: Trial) -> None:
    with trial.timed():
        file = _save(trial)
    expect(_status(trial, file), trial.size)


@BACKUPS.feature("snapshot status of N keys", Peer.ETCDCTL)
def _snapshot_status(trial: Trial) -> None:
    file = _save(trial)
    with trial.timed():
        count = _status(trial, file)
    expect(count, trial.size)


@BACKUPS.feature("snapshot restore of N keys", Peer.ETCDCTL)
def _snapshot_restore(trial: Trial) -> None:
    _time_restore(trial, "snapshot", "restore", _save(trial), counterpart="etcdutl")


def _back_up(trial: Trial) -> Path:
    _run(trial, "backup", "run", "--once", "--dir", trial.directory / "backup")
    return trial.directory / "backup"


def _verify(trial: Trial, backup: Path) -> int:
    """The number of keys in a backup."""
    return json.loads(_run(trial, "backup", "verify", backup, "-w", "json"))["keys"]


@BACKUPS.feature("backup run of N keys")
def _backup_run(trial: Trial) -> None:
    with trial.timed():
        backup = _back_up(trial)
    expect(_verify(trial, backup), trial.size)


@BACKUPS.feature("backup verify of N keys")
def _backup_verify(trial: Trial) -> None:
    backup = _back_up(trial)
    with trial.timed():
        count = _verify(trial, backup)
    expect(count, trial.size)


@BACKUPS.feature("backup restore of N keys")
def _backup_restore(trial: Trial) -> None:
    _time_restore(trial, "backup", "restore", _back_up(trial))


@BACKUPS.feature("backup restore of N keys and a log of N puts")
def _replay(trial: Trial) -> None:
    backup = trial.directory / "backup"

    def has_revision(revision: int) -> bool:
        try:
            return json.loads(_run(trial, "backup", "verify", backup, "-w", "json"))["revision"] >= revision
        except RuntimeError:
            # The backup has no base yet.
            return False

    with Store(trial.site) as store:
        # The versions that earlier trials have written would enlarge the base.
        store.compact(store.write({own_prefix(trial): b""}))
        with _running(trial, "backup", "run", "--continuous", "--upload-interval=100ms", "--dir", backup):
            wait_until(lambda: has_revision(0))
            revision = store.write(pairs(trial.size, edition=store.revision()))
            wait_until(lambda: has_revision(revision))
    _time_restore(trial, "backup", "restore", backup)
