package harness;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Creates clients that find a new leader quickly and retry for a long time. */
final class ClusterClients {
  static final Duration POLL = Duration.ofMillis(50);
  private static final Duration TIMEOUT = Duration.ofSeconds(90);

  private final String bootstrap;
  private final Map<String, Object> security = new HashMap<>();
  private Admin admin;

  ClusterClients(String bootstrap) {
    this.bootstrap = bootstrap;
  }

  /** Adds configs to all clients that are created from now on. */
  void secure(Map<String, String> configs) {
    security.putAll(configs);
  }

  Admin admin() {
    if (admin == null) {
      admin = Admin.create(config(Map.of("request.timeout.ms", 15_000)));
    }
    return admin;
  }

  KafkaProducer<String, String> producer(Map<String, Object> overrides) {
    return new KafkaProducer<>(config(overrides), new StringSerializer(), new StringSerializer());
  }

  KafkaConsumer<String, String> consumer(Map<String, Object> overrides) {
    return new KafkaConsumer<>(config(overrides), new StringDeserializer(), new StringDeserializer());
  }

  /** Returns a consumer at offset 0. It reports truncation instead of resetting its position. */
  KafkaConsumer<String, String> reader(List<TopicPartition> partitions, String isolation) {
    var consumer = consumer(Map.of("auto.offset.reset", "none", "isolation.level", isolation));
    consumer.assign(partitions);
    partitions.forEach(it -> consumer.seek(it, 0));
    return consumer;
  }

  /** Returns the high watermark of each partition. */
  Map<TopicPartition, Long> endOffsets(String topic) {
    try (var consumer = consumer(Map.of())) {
      return consumer.endOffsets(partitions(topic, consumer.partitionsFor(topic).size()));
    }
  }

  /** Reads a topic from offset 0 to the high watermark. */
  void readAll(String topic, String isolation, Consumer<ConsumerRecord<String, String>> each) throws Exception {
    Map<TopicPartition, Long> ends = endOffsets(topic);
    try (var consumer = reader(List.copyOf(ends.keySet()), isolation)) {
      await(() -> "a consumer to reach " + ends, () -> {
        consumer.poll(POLL).forEach(each);
        return ends.keySet().stream().allMatch(it -> consumer.position(it) >= ends.get(it));
      });
    }
  }

  static List<TopicPartition> partitions(String topic, int count) {
    return IntStream.range(0, count).mapToObj(it -> new TopicPartition(topic, it)).toList();
  }

  static void await(Supplier<String> what, Callable<Boolean> condition) throws Exception {
    long start = System.nanoTime();
    while (!condition.call()) {
      if (System.nanoTime() - start > TIMEOUT.toNanos()) {
        throw new TimeoutException("waiting for " + what.get());
      }
      Thread.sleep(10);
    }
  }

  /** Polls a share consumer, and returns the exception that reaches the application. */
  String shareFailure(String topic) {
    StringDeserializer text = new StringDeserializer();
    try (var consumer = new KafkaShareConsumer<>(config(Map.of("group.id", topic)), text, text)) {
      consumer.subscribe(List.of(topic));
      for (long left = TIMEOUT.dividedBy(POLL); left > 0; left--) {
        consumer.poll(POLL);
      }
      return "no exception";
    } catch (RuntimeException error) {
      return error.toString();
    }
  }

  private Map<String, Object> config(Map<String, Object> overrides) {
    Map<String, Object> config = new HashMap<>(Map.of(
        "bootstrap.servers", bootstrap,
        "request.timeout.ms", 3_000,
        "metadata.max.age.ms", 2_000,
        "retry.backoff.ms", 20,
        "retry.backoff.max.ms", 200,
        "reconnect.backoff.max.ms", 200,
        "fetch.max.wait.ms", 100,
        "max.poll.records", 50_000,
        "allow.auto.create.topics", false,
        "metric.reporters", ""));
    config.putAll(security);
    config.putAll(overrides);
    return config;
  }
}
