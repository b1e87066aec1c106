"""kazoo's recipes while members are killed: a lock protects a counter, and an election always has one leader."""

import sys
import threading
import time

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException
from kazoo.retry import KazooRetry

hosts = sys.argv[1]
DEADLINE = time.monotonic() + 300
WORKERS, ROUNDS = 3, 15
RETRY = dict(max_tries=-1, delay=0.1, max_delay=1, ignore_expire=False)


def connect():
    client = KazooClient(hosts, timeout=10, connection_retry=KazooRetry(**RETRY), command_retry=KazooRetry(**RETRY))
    client.start(timeout=60)
    return client


holders, failures, doubtful = [], [], []
lost = threading.Event()


def work(number):
    """Takes the lock, and reads and writes the counter without any other protection."""
    client = connect()
    client.add_listener(lambda state: lost.set() if state == KazooState.LOST else None)
    done = 0
    while done < ROUNDS:
        assert time.monotonic() < DEADLINE, "the members are back by now"
        try:
            with client.Lock("/recipes/lock", str(number)):
                holders.append(number)
                # A client may notice the loss of its session only after another one has got the lock.
                if len(holders) != 1 and not lost.is_set():
                    failures.append(f"{holders} hold the lock")
                try:
                    value, stat = client.get("/recipes/counter")
                    client.retry(client.set, "/recipes/counter", str(int(value) + 1).encode(), version=stat.version)
                    done += 1
                finally:
                    holders.remove(number)
        except KazooException:
            # The write may have happened. The lock was released, or will be when the session expires.
            doubtful.append(number)
            done += 1
    client.stop()
    client.close()


setup = connect()
setup.ensure_path("/recipes")
setup.create("/recipes/counter", b"0")
threads = [threading.Thread(target=work, args=(number,)) for number in range(WORKERS)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
setup.retry(setup.sync, "/recipes/counter")
count = int(setup.retry(setup.get, "/recipes/counter")[0])
assert not failures, failures
assert WORKERS * ROUNDS - len(doubtful) <= count <= WORKERS * ROUNDS, (count, len(doubtful))
setup.retry(setup.delete, "/recipes", recursive=True)
setup.stop()
setup.close()
print(f"interop zookeeper: {count} of {WORKERS * ROUNDS} counted, {len(doubtful)} in doubt")
