// Logs in as a user of the cluster, and keeps its session and its watch while login.py kills its member.

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Watcher;

public class Login {
    public static void main(String[] arguments) throws Exception {
        // The connect string has one member. Curator learns of the others from /zookeeper/config.
        try (CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(arguments[0])
                .authorization("digest", arguments[1].getBytes())
                .retryPolicy(new RetryNTimes(100, 200))
                .build()) {
            client.start();
            client.create().withMode(CreateMode.EPHEMERAL).forPath("/curator");
            CountDownLatch changed = new CountDownLatch(1);
            Watcher watcher = event -> {
                if (event.getType() == Watcher.Event.EventType.NodeDataChanged) {
                    changed.countDown();
                }
            };
            client.getData().usingWatcher(watcher).forPath("/data");
            System.out.println("watching");
            if (!changed.await(50, TimeUnit.SECONDS) || client.checkExists().forPath("/curator") == null) {
                throw new AssertionError("the watch or the session was lost");
            }
        }
    }
}
