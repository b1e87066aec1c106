// Curator's leader latch, lock and cache while members are killed: java Recipes.java HOST:PORT,HOST:PORT

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;

public final class Recipes {
    private static final int CLIENTS = 3;
    private static final int ROUNDS = 15;
    private static final int SESSION_MS = 20_000;
    private static final long DEADLINE = System.nanoTime() + TimeUnit.MINUTES.toNanos(5);

    private final String servers;
    private final AtomicInteger lostSessions = new AtomicInteger();

    private Recipes(String servers) {
        this.servers = servers;
    }

    public static void main(String[] arguments) throws Exception {
        Recipes run = new Recipes(arguments[0]);
        try (CuratorFramework client = run.connect()) {
            Map<String, String> seen = new ConcurrentHashMap<>();
            try (CuratorCache cache = CuratorCache.build(client, "/curator/cached")) {
                cache.listenable().addListener(CuratorCacheListener.builder()
                    .forCreatesAndChanges((old, now) -> seen.put(now.getPath(), text(now.getData())))
                    .forDeletes(old -> seen.remove(old.getPath()))
                    .build());
                cache.start();
                run.eachClient(run::countUnderLock);
                run.eachClient(run::leadOnce);
                run.compare(client, seen);
            }
            run.discoverMembers();
            check(run.lostSessions.get() == 0, "no session ends while a majority runs");
            // Quietly, because Curator repeats a deletion whose reply a killed member has not sent.
            client.delete().quietly().deletingChildrenIfNeeded().forPath("/curator");
        }
        System.out.println("interop zookeeper: Curator's latch, lock, cache and discovery of members work");
    }

    private interface Work {
        void with(CuratorFramework client, int number) throws Exception;
    }

    private CuratorFramework connect() {
        CuratorFramework client =
            CuratorFrameworkFactory.newClient(servers, SESSION_MS, SESSION_MS, new RetryForever(100));
        client.getConnectionStateListenable().addListener((from, state) -> {
            if (state == ConnectionState.LOST) {
                lostSessions.incrementAndGet();
            }
        });
        client.start();
        return client;
    }

    /** Runs the work on several clients at once, each with a session of its own. */
    private void eachClient(Work work) throws Exception {
        ExecutorService threads = Executors.newFixedThreadPool(CLIENTS);
        List<Future<?>> running = new ArrayList<>();
        for (int i = 0; i < CLIENTS; i++) {
            int number = i;
            running.add(threads.submit(() -> {
                try (CuratorFramework client = connect()) {
                    work.with(client, number);
                }
                return null;
            }));
        }
        threads.shutdown();
        for (Future<?> one : running) {
            one.get(DEADLINE - System.nanoTime(), TimeUnit.NANOSECONDS);
        }
    }

    private final AtomicInteger holders = new AtomicInteger();
    private int counter;

    /** Only the lock protects the counter in memory; its copies in znodes are what the cache sees. */
    private void countUnderLock(CuratorFramework client, int number) throws Exception {
        InterProcessMutex lock = new InterProcessMutex(client, "/curator/lock");
        for (int round = 0; round < ROUNDS; round++) {
            lock.acquire();
            try {
                check(holders.incrementAndGet() == 1, "one client holds the lock");
                counter++;
                client.create().orSetData().creatingParentsIfNeeded()
                    .forPath("/curator/cached/" + counter % 10, bytes(number + ":" + counter));
                holders.decrementAndGet();
            } finally {
                lock.release();
            }
        }
    }

    private final AtomicInteger leaders = new AtomicInteger();

    /** Waits to be elected, and resigns. */
    private void leadOnce(CuratorFramework client, int number) throws Exception {
        for (int round = 0; round < ROUNDS / CLIENTS; round++) {
            try (LeaderLatch latch = new LeaderLatch(client, "/curator/latch", "client-" + number)) {
                latch.start();
                latch.await();
                check(leaders.incrementAndGet() == 1, "one client leads");
                client.delete().quietly().forPath("/curator/cached/" + round);
                leaders.decrementAndGet();
            }
        }
    }

    /** Waits until the cache has the content of the znodes. */
    private void compare(CuratorFramework client, Map<String, String> seen) throws Exception {
        check(counter == CLIENTS * ROUNDS, "every increment counts once, but there are " + counter);
        Map<String, String> stored = new TreeMap<>();
        stored.put("/curator/cached", text(client.getData().forPath("/curator/cached")));
        for (String child : client.getChildren().forPath("/curator/cached")) {
            stored.put("/curator/cached/" + child, text(client.getData().forPath("/curator/cached/" + child)));
        }
        while (!new TreeMap<>(seen).equals(stored)) {
            check(System.nanoTime() < DEADLINE, "the cache has " + seen + " instead of " + stored);
            TimeUnit.MILLISECONDS.sleep(20);
        }
    }

    /** A client that knows one member learns the addresses of the others from /zookeeper/config. */
    private void discoverMembers() throws Exception {
        String[] all = servers.split(",");
        try (CuratorFramework client =
                CuratorFrameworkFactory.newClient(all[0], SESSION_MS, SESSION_MS, new RetryForever(100))) {
            client.start();
            while (true) {
                String known = client.getZookeeperClient().getCurrentConnectionString();
                if (Set.of(known.split(",")).equals(Set.of(all))) {
                    return;
                }
                check(System.nanoTime() < DEADLINE, "the client knows " + known + " instead of " + servers);
                TimeUnit.MILLISECONDS.sleep(20);
            }
        }
    }

    private static void check(boolean holds, String what) {
        if (!holds) {
            throw new AssertionError("expected: " + what);
        }
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static String text(byte[] bytes) {
        return new String(bytes, StandardCharsets.UTF_8);
    }
}
