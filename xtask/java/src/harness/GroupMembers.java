package harness;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.TopicPartition;

/** Two consumers that share a topic as members of one group and commit their offsets. */
final class GroupMembers {
  private final ClusterClients clients;
  private final String group;
  private final String topic;
  private final List<Thread> members;
  private final Map<Thread, Set<TopicPartition>> assignments = new ConcurrentHashMap<>();
  private final Set<String> consumed = ConcurrentHashMap.newKeySet();
  private volatile Exception failure;
  private volatile boolean closed;

  GroupMembers(ClusterClients clients, String group, String protocol, String topic) {
    this.clients = clients;
    this.group = group;
    this.topic = topic;
    Map<String, Object> config = new HashMap<>(Map.of("group.id", group, "group.protocol", protocol,
        "auto.offset.reset", "earliest", "auto.commit.interval.ms", 100));
    if (protocol.equals("classic")) {
      config.putAll(Map.of("heartbeat.interval.ms", 200, "session.timeout.ms", 10_000));
    }
    members = List.of(new Thread(() -> consume(config)), new Thread(() -> consume(config)));
    members.forEach(Thread::start);
  }

  /**
   * Waits until the members have divided the partitions and committed the end offsets. Returns the
   * number of distinct records that they have consumed.
   */
  int drain() throws Exception {
    Map<TopicPartition, Long> ends = clients.endOffsets(topic);
    Map<TopicPartition, Long> committed = new HashMap<>();
    ClusterClients.await(() -> assignments.values() + " to commit " + ends + ", not " + committed, () -> {
      if (failure != null) {
        throw failure;
      }
      if (assignments.values().stream().filter(it -> !it.isEmpty()).count() != members.size()
          || assignments.values().stream().mapToInt(Set::size).sum() != ends.size()) {
        return false;
      }
      clients.admin().listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get()
          .forEach((partition, offset) -> committed.put(partition, offset.offset()));
      return committed.equals(ends);
    });
    return consumed.size();
  }

  void close() throws InterruptedException {
    closed = true;
    for (Thread member : members) {
      member.join();
    }
  }

  private void consume(Map<String, Object> config) {
    try (var consumer = clients.consumer(config)) {
      consumer.subscribe(List.of(topic));
      while (!closed) {
        consumer.poll(ClusterClients.POLL).forEach(it -> consumed.add(it.partition() + "@" + it.offset()));
        assignments.put(Thread.currentThread(), Set.copyOf(consumer.assignment()));
      }
    } catch (Exception error) {
      failure = error;
    }
  }
}
