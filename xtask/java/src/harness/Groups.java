package harness;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import java.util.function.IntSupplier;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs classic, consumer and share groups on a topic with at least ten records.
 *
 * <p>usage: Groups BOOTSTRAP TOPIC
 *
 * <p>Prints the broker's view of each group: its ID, offset and lag.
 */
public final class Groups {
  private static final Duration POLL = Duration.ofMillis(100);

  private final String bootstrap;
  private final TopicPartition partition;
  private final Admin admin;

  private Groups(String bootstrap, String topic) {
    this.bootstrap = bootstrap;
    this.partition = new TopicPartition(topic, 0);
    this.admin = Admin.create(config(Map.of()));
  }

  public static void main(String[] args) throws Exception {
    Groups groups = new Groups(args[0], args[1]);
    groups.commitInTransactions("etl");
    // These commits follow an open transaction in the log and must still be visible.
    groups.consume("billing", "classic", 4);
    groups.consume("search", "consumer", 7);
    groups.consume("retired", "classic", 1).close();
    groups.admin.deleteConsumerGroups(List.of("retired")).all().get();
    groups.share("workers");
    groups.print(List.of("billing", "etl", "search"), "workers");
    // Members stay in their groups and the last transaction stays open.
    Runtime.getRuntime().halt(0);
  }

  private Map<String, Object> config(Map<String, Object> extra) {
    Map<String, Object> config = new HashMap<>(extra);
    config.put("bootstrap.servers", bootstrap);
    for (String part : List.of("key", "value")) {
      config.put(part + ".serializer", StringSerializer.class);
      config.put(part + ".deserializer", StringDeserializer.class);
    }
    return config;
  }

  private KafkaConsumer<String, String> consumer(String group, String protocol) {
    return new KafkaConsumer<>(config(Map.of(
        "group.id", group,
        "group.protocol", protocol,
        "enable.auto.commit", "false",
        "auto.offset.reset", "earliest")));
  }

  private KafkaConsumer<String, String> consume(String group, String protocol, long offset)
      throws Exception {
    var consumer = consumer(group, protocol);
    consumer.subscribe(List.of(partition.topic()));
    awaitRecords(() -> consumer.poll(POLL).count());
    consumer.commitSync(Map.of(partition, new OffsetAndMetadata(offset, "caf\u00e9 \"1\"")));
    return consumer;
  }

  /** Commits offset 2, aborts offset 3 and leaves offset 4 pending. */
  private void commitInTransactions(String group) {
    var member = consumer(group, "classic").groupMetadata();
    var producer = new KafkaProducer<String, String>(
        config(Map.of("transactional.id", group, "transaction.timeout.ms", "900000")));
    producer.initTransactions();
    for (long offset = 2; offset <= 4; offset++) {
      producer.beginTransaction();
      producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(offset)), member);
      if (offset == 2) {
        producer.commitTransaction();
      } else if (offset == 3) {
        producer.abortTransaction();
      }
    }
  }

  private void share(String group) throws Exception {
    var earliest = new ConfigEntry("share.auto.offset.reset", "earliest");
    admin.incrementalAlterConfigs(Map.of(
        new ConfigResource(ConfigResource.Type.GROUP, group),
        List.of(new AlterConfigOp(earliest, AlterConfigOp.OpType.SET)))).all().get();
    var consumer = new KafkaShareConsumer<String, String>(
        config(Map.of("group.id", group, "max.poll.records", "5")));
    consumer.subscribe(List.of(partition.topic()));
    awaitRecords(() -> consumer.poll(POLL).count());
    consumer.commitSync();
    consumer.close();
  }

  private void print(List<String> groups, String shareGroup) throws Exception {
    var latest = admin.listOffsets(Map.of(partition, OffsetSpec.latest()));
    long end = latest.partitionResult(partition).get().offset();
    for (String group : groups) {
      var offsets = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
      long offset = offsets.get(partition).offset();
      System.out.println(group + " " + offset + " " + (end - offset));
    }
    var share = admin.listShareGroupOffsets(Map.of(shareGroup, new ListShareGroupOffsetsSpec()))
        .all().get().get(shareGroup).get(partition);
    System.out.println(shareGroup + " " + share.startOffset() + " " + share.lag().orElseThrow());
    System.out.flush();
  }

  private static void awaitRecords(IntSupplier poll) throws TimeoutException {
    long deadline = System.currentTimeMillis() + 180_000;
    while (poll.getAsInt() == 0) {
      if (System.currentTimeMillis() > deadline) {
        throw new TimeoutException("the consumer received no records");
      }
    }
  }
}
