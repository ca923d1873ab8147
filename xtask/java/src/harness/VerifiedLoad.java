package harness;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.OutOfOrderSequenceException;

/**
 * An idempotent acks=all producer, a consumer that follows it, and their checker.
 *
 * <p>The producer is the topic's only one and retries forever, so record N of a partition must be
 * at offset N. Any loss, duplicate or reordering breaks that rule. A record that is truncated and
 * then retried returns to its offset under a new leader epoch, so epochs are compared too.
 */
final class VerifiedLoad {
  /** Keeps an unavailable partition from filling the producer's buffer. */
  private static final int MAX_UNACKNOWLEDGED = 2_000;
  /**
   * A leader deduplicates a producer's last five batches. While some are in flight to a stalled
   * leader, the Java producer sends more to its successor, and then retries the first ones forever.
   */
  private static final int DEDUPLICATED_BATCHES = 5;
  private static final int TICK_MS = 10;

  /** A partition's counts, and the leader epoch of each record that the consumer has seen. */
  private record Partition(int index, AtomicInteger sent, AtomicInteger acknowledged,
      NavigableSet<Integer> pending, List<Integer> seen) {
    /** The first record is sent alone: Kafka 4.4 can reorder the first batches (KAFKA-15591). */
    boolean hasRoom(int window) {
      return pending.floor(sent.get() - (acknowledged.get() == 0 ? 1 : window)) == null;
    }

    @Override
    public String toString() {
      return index + ": " + sent + " sent, " + acknowledged + " acknowledged, " + seen.size() + " consumed";
    }
  }

  private final ClusterClients clients;
  private final String topic;
  private final int window;
  private final KafkaProducer<String, String> producer;
  private final List<Partition> partitions = new ArrayList<>();
  private final AtomicReference<String> failure = new AtomicReference<>();
  private volatile boolean closed;
  private int rate;
  private double due;

  VerifiedLoad(ClusterClients clients, String topic, boolean expectsStalls) {
    this.clients = clients;
    this.topic = topic;
    window = expectsStalls ? DEDUPLICATED_BATCHES : MAX_UNACKNOWLEDGED;
    producer = clients.producer(
        Map.of("acks", "all", "enable.idempotence", true, "delivery.timeout.ms", Integer.MAX_VALUE,
            "request.timeout.ms", expectsStalls ? 1_000 : 3_000));
    producer.partitionsFor(topic).forEach(it -> partitions.add(new Partition(partitions.size(),
        new AtomicInteger(), new AtomicInteger(), new ConcurrentSkipListSet<>(),
        Collections.synchronizedList(new ArrayList<>()))));
    new Thread(this::produce).start();
    new Thread(this::consume).start();
  }

  /** Sets the records per second and partition. */
  synchronized void resume(int rate) {
    this.rate = rate;
  }

  /** Waits until a record sent after this call is acknowledged and consumed on every partition. */
  void awaitProgress() throws Exception {
    awaitSentPlus(1);
  }

  /** Suspends the producer, checks the whole topic and returns its record count. */
  long verify() throws Exception {
    resume(0);
    awaitSentPlus(0);
    int[] counts = new int[partitions.size()];
    clients.readAll(topic, "read_uncommitted", record -> {
      int number = counts[record.partition()]++;
      check(record, number);
      List<Integer> seen = partitions.get(record.partition()).seen;
      if (number < seen.size() && !seen.get(number).equals(record.leaderEpoch().orElse(-1))) {
        violation(record.partition(), "offset " + number + " was consumed in leader epoch "
            + seen.get(number) + " and rewritten in " + record.leaderEpoch().orElse(-1));
      }
    });
    for (Partition partition : partitions) {
      if (counts[partition.index] != partition.acknowledged.get()) {
        violation(partition.index, counts[partition.index] + " records remain of " + partition.acknowledged);
      }
    }
    throwIfFailed();
    return partitions.stream().mapToLong(it -> it.sent.get()).sum();
  }

  void close() {
    closed = true;
    producer.close(Duration.ZERO);
  }

  private void awaitSentPlus(int more) throws Exception {
    int[] goals = partitions.stream().mapToInt(it -> it.sent.get() + more).toArray();
    ClusterClients.await(() -> "the load on " + topic + " " + partitions, () -> {
      throwIfFailed();
      return partitions.stream().allMatch(it -> Math.min(it.acknowledged.get(), it.seen.size()) >= goals[it.index]);
    });
  }

  private void produce() {
    try {
      while (!closed) {
        tick();
        Thread.sleep(TICK_MS);
      }
    } catch (Exception error) {
      failure.compareAndSet(null, "the producer failed: " + error);
    }
  }

  private synchronized void tick() {
    for (due += rate * TICK_MS / 1000.0; due >= 1; due--) {
      partitions.stream().filter(it -> it.hasRoom(window)).forEach(this::send);
    }
  }

  private void send(Partition partition) {
    int number = partition.sent.getAndIncrement();
    partition.pending.add(number);
    var record = new ProducerRecord<>(topic, partition.index, "" + number, value(partition.index, number));
    producer.send(record, (metadata, error) -> {
      if (error instanceof OutOfOrderSequenceException) {
        violation(partition.index, "the leader lacks the records before " + number);
      } else if (error != null) {
        failure.compareAndSet(null, "record " + number + " failed: " + error);
      } else if (metadata.hasOffset() && metadata.offset() != number) {
        violation(partition.index, "record " + number + " was acknowledged at offset " + metadata.offset());
      } else {
        partition.pending.remove(number);
        partition.acknowledged.incrementAndGet();
      }
    });
  }

  private void consume() {
    try (var consumer = clients.reader(ClusterClients.partitions(topic, partitions.size()), "read_uncommitted")) {
      while (!closed) {
        for (var record : consumer.poll(ClusterClients.POLL)) {
          List<Integer> seen = partitions.get(record.partition()).seen;
          check(record, seen.size());
          seen.add(record.leaderEpoch().orElse(-1));
        }
      }
    } catch (OffsetOutOfRangeException error) {
      violation(error.partitions().iterator().next().partition(), "consumed records disappeared: " + error);
    } catch (Exception error) {
      failure.compareAndSet(null, "the consumer failed: " + error);
    }
  }

  private void check(ConsumerRecord<String, String> record, int number) {
    if (record.offset() != number || !value(record.partition(), number).equals(record.value())) {
      violation(record.partition(),
          "expected record " + number + ", found record " + record.key() + " at offset " + record.offset());
    }
  }

  private static String value(int partition, int number) {
    return (partition + ":" + number + " ").repeat(1 + number % 40);
  }

  private void violation(int partition, String text) {
    failure.compareAndSet(null, "violation in " + topic + "-" + partition + ": " + text);
  }

  private void throwIfFailed() {
    if (failure.get() != null) {
      throw new IllegalStateException(failure.get());
    }
  }
}
