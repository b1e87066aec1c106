// A closed loop of requests through ZooKeeper's own client: java ZooKeeperLoad.java KEYS VALUE_BYTES
//
// Each line of the input starts a run: PORT write|read CLIENTS SECONDS. Its result is one line: the number of requests,
// their rate, and p50 and p99 in milliseconds. One process serves all runs, so that the JIT compiler warms up only once.

import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;

public final class ZooKeeperLoad {
    /** Each session has two threads, so the clients share a few sessions. */
    private static final int SESSIONS_MAX = 8;
    private static final int SESSION_TIMEOUT_MS = 30_000;
    private static final int ANY_VERSION = -1;

    private final String[] paths;
    private final byte[] value;

    private ZooKeeperLoad(int keys, int valueBytes) {
        paths = IntStream.range(0, keys).mapToObj(number -> String.format("/%08d", number)).toArray(String[]::new);
        value = new byte[valueBytes];
        ThreadLocalRandom.current().nextBytes(value);
    }

    public static void main(String[] arguments) throws Exception {
        var load = new ZooKeeperLoad(Integer.parseInt(arguments[0]), Integer.parseInt(arguments[1]));
        var input = new Scanner(System.in);
        while (input.hasNext()) {
            load.run(input.nextInt(), input.next().equals("write"), input.nextInt(), Double.parseDouble(input.next()));
        }
    }

    private void run(int port, boolean writes, int clientCount, double seconds) throws Exception {
        List<ZooKeeper> sessions = new ArrayList<>();
        while (sessions.size() < Math.min(clientCount, SESSIONS_MAX)) {
            var session = new ZooKeeper("127.0.0.1:" + port, SESSION_TIMEOUT_MS, event -> {});
            // Wait for the connection.
            session.exists("/", false);
            sessions.add(session);
        }
        long deadline = System.nanoTime() + (long) (seconds * 1e9);
        List<Client> clients = IntStream.range(0, clientCount)
                .mapToObj(number -> new Client(sessions.get(number % sessions.size()), writes, deadline))
                .toList();
        clients.forEach(Client::send);
        long[] nanos = clients.stream().flatMapToLong(client -> client.result.join()).sorted().toArray();
        for (var session : sessions) {
            session.close();
        }
        int count = nanos.length;
        System.out.println(count + " " + count / seconds + " " + nanos[count / 2] / 1e6 + " "
                + nanos[(int) (count * 0.99)] / 1e6);
    }

    /** Keeps one request in flight until the deadline. */
    private final class Client {
        final CompletableFuture<LongStream> result = new CompletableFuture<>();
        private final LongStream.Builder latencies = LongStream.builder();
        private final ZooKeeper session;
        private final boolean writes;
        private final long deadline;

        Client(ZooKeeper session, boolean writes, long deadline) {
            this.session = session;
            this.writes = writes;
            this.deadline = deadline;
        }

        void send() {
            String path = paths[ThreadLocalRandom.current().nextInt(paths.length)];
            long sentAt = System.nanoTime();
            if (writes) {
                session.setData(path, value, ANY_VERSION, (code, node, context, stat) -> receive(code, sentAt), null);
            } else {
                session.getData(path, false, (code, node, context, data, stat) -> receive(code, sentAt), null);
            }
        }

        private void receive(int code, long sentAt) {
            long now = System.nanoTime();
            latencies.add(now - sentAt);
            if (code != KeeperException.Code.OK.intValue()) {
                result.completeExceptionally(KeeperException.create(KeeperException.Code.get(code)));
            } else if (now < deadline) {
                send();
            } else {
                result.complete(latencies.build());
            }
        }
    }
}
