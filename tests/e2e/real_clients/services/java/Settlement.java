import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.support.CloseableClient;
import io.etcd.jetcd.support.Observers;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Settles each tenant's payouts under a lock of jetcd. service.py describes the protocol. */
public class Settlement {
  static String settle(Client client, String tenant, int items) throws Exception {
    ByteSequence name = ByteSequence.from("/payouts/" + tenant, UTF_8);
    long lease = client.getLeaseClient().grant(30).get().getID();
    CloseableClient keepAlive = client.getLeaseClient().keepAlive(lease, Observers.observer(reply -> {}));
    String result = "done";
    try {
      ByteSequence key = client.getLockClient().lock(name, lease).get(5, TimeUnit.SECONDS).getKey();
      if (items == 0) {
        return "empty"; // the bug: the lock is not released
      }
      Thread.sleep(items * 100L);
      client.getLockClient().unlock(key).get();
    } catch (TimeoutException timeout) {
      result = "busy";
    }
    keepAlive.close();
    client.getLeaseClient().revoke(lease).get();
    return result;
  }

  public static void main(String[] args) throws Exception {
    ClientBuilder builder = Client.builder().endpoints("http://" + args[0]);
    if (System.getenv("ETCD_USER") != null) {
      builder.user(ByteSequence.from(System.getenv("ETCD_USER"), UTF_8));
      builder.password(ByteSequence.from(System.getenv("ETCD_PASSWORD"), UTF_8));
    }
    try (Client client = builder.build()) {
      Scanner requests = new Scanner(System.in);
      while (requests.hasNext()) {
        System.out.println(settle(client, requests.next(), requests.nextInt()));
      }
    }
  }
}
