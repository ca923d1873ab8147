package harness;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConfigEntry.ConfigSource;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The load and the checks of the disaster drills. It has the line protocol of {@link Client}.
 *
 * <pre>
 * without-java      leaves out transactions and the KIP-848 group, which need a Java coordinator
 * write COUNT       new producers send that many records to each topic; all of them must survive
 * start, stop       producers, a classic group and a KIP-848 group run in between
 * mark              the records that are stable now must survive; so must new profiles and commits
 * purge             deletes profiles, and waits until compaction has removed the tombstones
 * check-marked      compares the live profiles and the commits of an idle group
 * await-remote      waits until the tiered topic has deleted a local segment
 * check             compares the topics with the acknowledged records; answers the most lost
 * consume           both groups resume, and must then have seen every record
 * forget TOPIC KEY  the records with that key must be gone
 * describe          answers the replication factors and config of each topic
 * </pre>
 */
public final class DrillLoad {
  private static final List<String> TOPICS =
      List.of("compacted", "transactional", "tiered", "epochs", "replicated");
  private static final TopicPartition PROFILES = new TopicPartition("profiles", 0);
  private static final long PATIENCE_MS = 90_000;

  private record Written(String key, String value) {}

  private final String bootstrap;
  private final Map<String, TreeMap<Long, Written>> acknowledged = new HashMap<>();
  /** The offset of each topic below which no record may be lost. */
  private final Map<String, Long> floors = new HashMap<>();
  /** The values that each group has received. */
  private final Map<String, Set<String>> seen = new ConcurrentHashMap<>();
  private final AtomicInteger rounds = new AtomicInteger();
  private final List<CompletableFuture<Void>> running = new ArrayList<>();
  /** The live keys of the profiles topic, with their values. */
  private final Map<String, String> profiles = new TreeMap<>();
  private final Map<TopicPartition, OffsetAndMetadata> idleCommits = new HashMap<>();
  private List<String> protocols = List.of("classic", "consumer");
  private boolean hasTransactions = true;
  private volatile boolean isStopping;
  private long sequence;

  private DrillLoad(String bootstrap) {
    this.bootstrap = bootstrap;
    TOPICS.forEach(topic -> acknowledged.put(topic, new TreeMap<>()));
    protocols.forEach(protocol -> seen.put(protocol, ConcurrentHashMap.newKeySet()));
  }

  public static void main(String[] args) throws Exception {
    Client.serve(new DrillLoad(args[0])::run);
  }

  private List<String> run(String[] words) throws Exception {
    switch (words[0]) {
      case "without-java" -> {
        protocols = List.of("classic");
        hasTransactions = false;
      }
      case "write" -> {
        int count = Integer.parseInt(words[1]);
        int last = rounds.get() + count / 10 + 1;
        produce(10, 0, () -> rounds.get() >= last);
        TOPICS.forEach(topic -> floors.put(topic, acknowledged.get(topic).lastKey() + 1));
      }
      case "start" -> start();
      case "stop" -> {
        awaitRounds(5);
        isStopping = true;
        running.forEach(CompletableFuture::join);
        running.clear();
      }
      case "mark" -> mark();
      case "purge" -> purge();
      case "check-marked" -> checkMarked();
      case "await-remote" -> awaitRemote();
      case "check" -> {
        return List.of("" + check());
      }
      case "consume" -> {
        for (String protocol : protocols) {
          consumeRest(protocol);
        }
      }
      case "forget" -> forget(words[1], words[2]);
      case "describe" -> {
        return describe();
      }
      default -> throw new IllegalArgumentException(words[0]);
    }
    return List.of();
  }

  private interface Condition {
    boolean holds() throws Exception;
  }

  private void await(String what, Condition condition) throws Exception {
    long deadline = System.currentTimeMillis() + PATIENCE_MS;
    while (!condition.holds()) {
      running.stream().filter(CompletableFuture::isDone).forEach(CompletableFuture::join);
      require(System.currentTimeMillis() < deadline, "timed out waiting for " + what);
      Thread.sleep(10);
    }
  }

  private static void require(boolean condition, String failure) {
    if (!condition) {
      throw new IllegalStateException(failure);
    }
  }

  private void awaitRounds(int count) throws Exception {
    int last = rounds.get() + count;
    await("the producers", () -> rounds.get() >= last);
  }

  private void inBackground(Condition work) {
    running.add(CompletableFuture.runAsync(() -> {
      try {
        work.holds();
      } catch (Exception error) {
        throw new IllegalStateException(error);
      }
    }, task -> new Thread(task).start()));
  }

  private void start() throws Exception {
    isStopping = false;
    inBackground(() -> produce(2, 150, () -> isStopping));
    Map<String, Set<TopicPartition>> committed = new ConcurrentHashMap<>();
    for (String protocol : protocols) {
      inBackground(() -> {
        try (var consumer = member(protocol, "earliest")) {
          while (!isStopping) {
            poll(consumer, protocol);
            var commits = new HashMap<>(consumer.committed(consumer.assignment()));
            commits.values().removeIf(it -> it == null);
            committed.put(protocol, commits.keySet());
          }
        }
        return true;
      });
    }
    await("the groups", () -> protocols.stream()
        .allMatch(it -> committed.getOrDefault(it, Set.of()).size() == TOPICS.size()));
    awaitRounds(3);
  }

  /** Sends rounds of records. Each has a transaction that is open for {@code pauseMs}. */
  private boolean produce(int size, long pauseMs, Condition isDone) throws Exception {
    try (var plain = producer(Map.of());
        var transactional = producer(hasTransactions ? Map.of("transactional.id", "drill") : Map.of())) {
      if (hasTransactions) {
        transactional.initTransactions();
      }
      while (!isDone.holds()) {
        boolean commits = !hasTransactions || pauseMs == 0 || rounds.get() % 4 != 0;
        Map<Future<RecordMetadata>, Written> sent = new HashMap<>();
        if (hasTransactions) {
          transactional.beginTransaction();
        }
        for (int index = 0; index < size * TOPICS.size(); index++) {
          String topic = TOPICS.get(index % TOPICS.size());
          var record = new Written("user-" + sequence % 9, String.format("%080d", sequence++));
          var producer = topic.equals("transactional") ? transactional : plain;
          var future = producer.send(new ProducerRecord<>(topic, 0, record.key, record.value));
          if (commits || producer == plain) {
            sent.put(future, record);
          }
        }
        plain.flush();
        transactional.flush();
        Thread.sleep(pauseMs);
        if (!commits) {
          transactional.abortTransaction();
        } else if (hasTransactions) {
          transactional.commitTransaction();
        }
        for (var entry : sent.entrySet()) {
          RecordMetadata at = entry.getKey().get();
          Written old = acknowledged.get(at.topic()).put(at.offset(), entry.getValue());
          require(old == null, at + " was acknowledged twice");
        }
        rounds.incrementAndGet();
      }
    }
    return true;
  }

  private KafkaProducer<String, String> producer(Map<String, Object> extra) {
    Map<String, Object> config = new HashMap<>(extra);
    config.putAll(Map.of("bootstrap.servers", bootstrap, "batch.size", 1500));
    return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
  }

  private KafkaConsumer<String, String> consumer(Map<String, Object> extra) {
    Map<String, Object> config = new HashMap<>(extra);
    config.putAll(Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed",
        "enable.auto.commit", false, "fetch.max.wait.ms", 100));
    return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
  }

  private KafkaConsumer<String, String> member(String protocol, String reset) {
    Map<String, Object> config = new HashMap<>(
        Map.of("group.id", protocol, "group.protocol", protocol, "auto.offset.reset", reset));
    if (protocol.equals("classic")) {
      // A restored group waits this long for the members that it had at the backup.
      config.putAll(Map.of("session.timeout.ms", 10_000, "heartbeat.interval.ms", 1000));
    }
    var consumer = consumer(config);
    consumer.subscribe(TOPICS);
    return consumer;
  }

  private void poll(KafkaConsumer<String, String> consumer, String protocol) {
    var records = consumer.poll(Duration.ofMillis(200));
    records.forEach(record -> seen.get(protocol).add(record.value()));
    if (!records.isEmpty()) {
      consumer.commitSync();
    }
  }

  /** A group that has lost its commit starts at the end, and so misses records. */
  private void consumeRest(String protocol) throws Exception {
    try (var consumer = member(protocol, "latest")) {
      for (String topic : TOPICS) {
        await("the " + protocol + " group to reach the end of " + topic, () -> {
          poll(consumer, protocol);
          return seen.get(protocol).contains(acknowledged.get(topic).lastEntry().getValue().value);
        });
        var latest = new HashMap<String, Long>();
        acknowledged.get(topic).forEach((offset, it) -> latest.put(it.key, offset));
        acknowledged.get(topic).forEach((offset, it) -> require(
            seen.get(protocol).contains(it.value) || isCompacted(topic, offset, latest.get(it.key)),
            "the " + protocol + " group skipped offset " + offset + " of " + topic));
      }
    }
  }

  private static boolean isCompacted(String topic, long offset, Long latestOfKey) {
    return topic.equals("compacted") && latestOfKey != null && latestOfKey > offset;
  }

  private void forget(String topic, String key) throws Exception {
    acknowledged.get(topic).values().removeIf(it -> it.key.equals(key));
    // An export that loses its last batch looks truncated.
    try (var producer = producer(Map.of())) {
      long offset = producer.send(new ProducerRecord<>(topic, 0, "last", "last")).get().offset();
      acknowledged.get(topic).put(offset, new Written("last", "last"));
    }
  }

  private void mark() throws Exception {
    try (var producer = producer(Map.of()); var consumer = consumer(Map.of("group.id", "idle"))) {
      setProfiles(producer, 0, 55, "version " + rounds.get());
      setProfiles(producer, 50, 55, null);
      var all = TOPICS.stream().map(topic -> new TopicPartition(topic, 0)).toList();
      consumer.endOffsets(all).forEach((partition, end) -> {
        floors.put(partition.topic(), end);
        idleCommits.put(partition, new OffsetAndMetadata(end / 2));
      });
      consumer.commitSync(idleCommits);
    }
  }

  /** Writes a range of keys. A null value deletes them. */
  private void setProfiles(KafkaProducer<String, String> producer, int from, int to, String value)
      throws Exception {
    List<Future<RecordMetadata>> sent = new ArrayList<>();
    for (int index = from; index < to; index++) {
      String key = "profile-" + index;
      sent.add(producer.send(new ProducerRecord<>(PROFILES.topic(), 0, key, value)));
      profiles.compute(key, (same, old) -> value);
    }
    for (var future : sent) {
      future.get();
    }
  }

  private void purge() throws Exception {
    try (var producer = producer(Map.of()); var consumer = consumer(Map.of())) {
      setProfiles(producer, 30, 50, null);
      await("the removal of the tombstones", () -> {
        // The cleaner needs a new sealed segment for each pass.
        setProfiles(producer, 0, 2, "x".repeat(1000));
        Thread.sleep(200);
        return readProfiles(consumer).equals(profiles);
      });
    }
  }

  /** Returns the last value of each key, which is null for a tombstone. */
  private Map<String, String> readProfiles(KafkaConsumer<String, String> consumer) throws Exception {
    Map<String, String> found = new TreeMap<>();
    consumer.assign(List.of(PROFILES));
    consumer.seekToBeginning(List.of(PROFILES));
    long end = consumer.endOffsets(List.of(PROFILES)).get(PROFILES);
    await("the profiles", () -> {
      consumer.poll(Duration.ofMillis(200)).forEach(it -> found.put(it.key(), it.value()));
      return consumer.position(PROFILES) >= end;
    });
    return found;
  }

  private void checkMarked() throws Exception {
    try (var producer = producer(Map.of()); var consumer = consumer(Map.of("group.id", "idle"))) {
      // Once this record is acknowledged, the high watermark has passed the restored ones.
      setProfiles(producer, 99, 100, "restored");
      var live = readProfiles(consumer);
      live.values().removeIf(it -> it == null);
      require(live.equals(profiles), "the " + live.size() + " live profiles differ from the "
          + profiles.size() + " that were written");
      var found = consumer.committed(idleCommits.keySet());
      idleCommits.forEach((partition, it) -> require(
          found.get(partition) != null && found.get(partition).offset() == it.offset(),
          "the commit of " + partition + " was " + it.offset() + ", and is " + found.get(partition)));
    }
  }

  private void awaitRemote() throws Exception {
    var tiered = new TopicPartition("tiered", 0);
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", (Object) bootstrap))) {
      await("tiering", () -> admin.listOffsets(Map.of(tiered, OffsetSpec.earliestLocal()))
          .all().get().get(tiered).offset() > 0);
    }
  }

  /** Returns the largest number of offsets that a topic has lost above its floor. */
  private long check() throws Exception {
    long mostLost = 0;
    try (var consumer = consumer(Map.of("auto.offset.reset", "none"))) {
      for (String topic : TOPICS) {
        var partition = new TopicPartition(topic, 0);
        consumer.assign(List.of(partition));
        consumer.seek(partition, 0);
        long floor = floors.get(topic);
        await(topic + " to reach " + floor,
            () -> consumer.endOffsets(List.of(partition)).get(partition) >= floor);
        long end = consumer.endOffsets(List.of(partition)).get(partition);
        var expected = acknowledged.get(topic);
        var found = new HashSet<Long>();
        var latest = new HashMap<String, Long>();
        await("the records of " + topic, () -> {
          for (var it : consumer.poll(Duration.ofMillis(200))) {
            require(new Written(it.key(), it.value()).equals(expected.get(it.offset())),
                topic + " has another record at offset " + it.offset());
            found.add(it.offset());
            latest.put(it.key(), it.offset());
          }
          return consumer.position(partition) >= end;
        });
        expected.headMap(floor).forEach((offset, it) -> require(
            found.contains(offset) || isCompacted(topic, offset, latest.get(it.key)),
            topic + " has lost offset " + offset));
        mostLost = Math.max(mostLost, expected.lastKey() - end);
        expected.keySet().retainAll(found);
      }
    }
    return mostLost;
  }

  private List<String> describe() throws Exception {
    List<String> lines = new ArrayList<>();
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", (Object) bootstrap))) {
      var names = Stream.concat(TOPICS.stream(), Stream.of(PROFILES.topic())).toList();
      var topics = admin.describeTopics(names).allTopicNames().get();
      for (String topic : names) {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        var config = admin.describeConfigs(List.of(resource)).all().get().get(resource);
        var replicas = topics.get(topic).partitions().stream().map(it -> it.replicas().size());
        lines.add(topic + replicas.toList() + config.entries().stream()
            .filter(it -> it.source() == ConfigSource.DYNAMIC_TOPIC_CONFIG)
            .map(it -> it.name() + "=" + it.value()).sorted().toList());
      }
    }
    return lines;
  }
}
