package harness;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.function.IntPredicate;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;

/** Transactions that write one record to every partition of a topic. The topic names the producer. */
final class TransactionLoad {
  private interface Work {
    void run(KafkaProducer<String, String> producer, List<String> committed) throws Exception;
  }

  private final ClusterClients clients;
  private final Map<String, List<String>> committedByTopic = new HashMap<>();
  private volatile int serial;
  private volatile boolean stopping;
  private FutureTask<Integer> background;

  TransactionLoad(ClusterClients clients) {
    this.clients = clients;
  }

  /** Aborts and commits in turn without a pause, so that batches race with the previous markers. */
  void alternate(String topic, int count) throws Exception {
    alternate(topic, Map.of(), i -> i < count);
  }

  /** Alternates in the background. No timeout ends a transaction, so every outcome is known. */
  void start(String topic) {
    Map<String, Object> patient = Map.of("request.timeout.ms", 1_000, "max.block.ms", 900_000,
        "delivery.timeout.ms", 900_000, "transaction.timeout.ms", 900_000);
    background = new FutureTask<>(() -> {
      alternate(topic, patient, i -> !stopping);
      return serial;
    });
    new Thread(background).start();
  }

  /** Waits for another abort and another commit in the background. */
  void awaitProgress() throws Exception {
    int goal = serial + 2;
    ClusterClients.await(() -> "transaction " + goal, () -> serial >= goal || background.isDone());
    if (background.isDone()) {
      background.get();
    }
  }

  /** Stops the background transactions and returns their count. */
  int stop() throws Exception {
    stopping = true;
    ClusterClients.await(() -> "the last transaction", background::isDone);
    return background.get();
  }

  private void alternate(String topic, Map<String, Object> overrides, IntPredicate continues) throws Exception {
    withProducer(topic, overrides, (producer, committed) -> {
      for (int i = 0; continues.test(i); i++) {
        String value = begin(producer, topic);
        if (i % 2 == 0) {
          producer.abortTransaction();
        } else {
          producer.commitTransaction();
          committed.add(value);
        }
      }
    });
  }

  /**
   * Sends the next transaction's first batch to the leader of partition 0 before the current
   * transaction's marker. If the leader appended the batch, that marker would commit it.
   */
  void lateMarker(String topic, int port) throws Exception {
    withProducer(topic, Map.of(), (producer, committed) -> {
      String value = begin(producer, topic);
      var open = clients.admin().describeTransactions(List.of(topic)).description(topic).get();
      var early = MemoryRecords.withTransactionalRecords(Compression.NONE, open.producerId(),
          (short) (open.producerEpoch() + 1), 0, new SimpleRecord(System.currentTimeMillis(), "early".getBytes()));
      Errors error = Requests.produce(port, topic, -1, topic, early);
      if (error != Errors.INVALID_PRODUCER_EPOCH) {
        throw new IllegalStateException("the leader answered the early batch with " + error);
      }
      producer.commitTransaction();
      committed.add(value);
    });
  }

  /** Checks that a read_committed consumer gets exactly the committed records, in order. */
  void verify(String topic) throws Exception {
    Map<Integer, List<String>> found = new HashMap<>();
    clients.endOffsets(topic).keySet().forEach(it -> found.put(it.partition(), new ArrayList<>()));
    clients.readAll(topic, "read_committed", it -> found.get(it.partition()).add(it.value()));
    if (!found.values().stream().allMatch(committedByTopic.get(topic)::equals)) {
      throw new IllegalStateException("committed " + committedByTopic.get(topic) + ", but read " + found);
    }
  }

  private String begin(KafkaProducer<String, String> producer, String topic) throws Exception {
    String value = "" + serial++;
    producer.beginTransaction();
    var results = producer.partitionsFor(topic).stream()
        .map(it -> producer.send(new ProducerRecord<>(topic, it.partition(), value, value))).toList();
    for (var result : results) {
      result.get();
    }
    return value;
  }

  private void withProducer(String topic, Map<String, Object> overrides, Work work) throws Exception {
    Map<String, Object> config = new HashMap<>(Map.of("transactional.id", topic, "linger.ms", 0, "request.timeout.ms", 30_000));
    config.putAll(overrides);
    var producer = clients.producer(config);
    try {
      producer.initTransactions();
      work.run(producer, committedByTopic.computeIfAbsent(topic, it -> new ArrayList<>()));
    } finally {
      producer.close(Duration.ZERO);
    }
  }
}
