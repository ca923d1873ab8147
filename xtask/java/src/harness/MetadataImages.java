package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.internals.BufferSupplier;
import org.apache.kafka.common.utils.internals.LogContext;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.TopicImage;
import org.apache.kafka.image.loader.MetadataBatchLoader;
import org.apache.kafka.metadata.BrokerRegistration;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.metadata.SupportedConfigChecker;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.internals.RecordsIterator;
import org.apache.kafka.server.common.MetadataVersion;

/** Builds a metadata image with the classes that a Kafka broker uses, and describes it as JSON. */
final class MetadataImages {
  private MetadataImage image = MetadataImage.EMPTY;
  private long endOffset;
  private final MetadataBatchLoader loader = new MetadataBatchLoader(new LogContext(), Time.SYSTEM,
      (message, cause) -> {
        throw new IllegalStateException(message + ": " + cause, cause);
      },
      (delta, next, manifest) -> image = next, SupportedConfigChecker.TRUE);

  /** Replays the segments of a metadata log that starts at offset 0 and is not being written. */
  static JsonNode replay(Path dir) throws Exception {
    var images = new MetadataImages();
    images.loader.resetToImage(MetadataImage.EMPTY);
    try (var files = Files.list(dir)) {
      for (Path segment : files.filter(it -> it.toString().endsWith(".log")).sorted().toList()) {
        images.load(MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(segment))));
      }
    }
    return new ObjectMapper().valueToTree(images.describe());
  }

  private void load(MemoryRecords segment) {
    var complete = segment.slice(0, segment.validBytes());
    try (var batches = new RecordsIterator<>(complete, MetadataRecordSerde.INSTANCE,
        BufferSupplier.NO_CACHING, Integer.MAX_VALUE, true, new LogContext())) {
      batches.forEachRemaining(batch -> {
        endOffset = batch.lastOffset() + 1;
        if (!batch.records().isEmpty()) {
          var leader = new LeaderAndEpoch(OptionalInt.empty(), batch.epoch());
          loader.loadBatch(batch, leader);
          loader.maybeFlushBatches(leader, true);
        }
      });
    }
  }

  private Map<String, Object> describe() {
    Map<String, Short> features = new TreeMap<>(image.features().finalizedVersions());
    image.features().metadataVersion().ifPresent(it -> features.put(MetadataVersion.FEATURE_NAME, it.featureLevel()));
    Map<Object, Object> topics = new TreeMap<>();
    image.topics().topicsByName().forEach((name, topic) -> topics.put(name, topic(topic)));
    Map<Object, Object> brokers = new TreeMap<>();
    image.cluster().brokers().forEach((id, broker) -> brokers.put(id, broker(broker)));
    return Map.of("endOffset", endOffset, "features", features, "topics", topics, "brokers", brokers,
        "topicConfigs", configs(ConfigResource.Type.TOPIC), "brokerConfigs", configs(ConfigResource.Type.BROKER),
        "hasAcls", !image.acls().isEmpty(), "hasScramCredentials", !image.scram().isEmpty(),
        "hasClientQuotas", !image.clientQuotas().isEmpty());
  }

  private Map<String, Object> configs(ConfigResource.Type type) {
    Map<String, Object> configs = new TreeMap<>();
    image.configs().resourceData().forEach((resource, values) -> {
      if (resource.type() == type && !values.isEmpty()) {
        configs.put(resource.name(), values.toMap());
      }
    });
    return configs;
  }

  private static Map<String, Object> topic(TopicImage topic) {
    Map<Integer, Object> partitions = new TreeMap<>();
    topic.partitions().forEach((index, partition) -> partitions.put(index, partition(partition)));
    return Map.of("id", topic.id().toString(), "partitions", partitions);
  }

  private static Map<String, Object> partition(PartitionRegistration it) {
    Map<String, Object> fields = new TreeMap<>(Map.of("replicas", it.replicas, "isr", it.isr, "elr", it.elr,
        "lastKnownElr", it.lastKnownElr, "addingReplicas", it.addingReplicas,
        "removingReplicas", it.removingReplicas, "directories", texts(Arrays.asList(it.directories))));
    fields.putAll(Map.of("leader", it.leader, "leaderEpoch", it.leaderEpoch, "partitionEpoch", it.partitionEpoch,
        "isRecovering", it.leaderRecoveryState == LeaderRecoveryState.RECOVERING));
    return fields;
  }

  private static Map<String, Object> broker(BrokerRegistration it) {
    Map<String, Object> endpoints = new TreeMap<>();
    it.listeners().forEach((name, endpoint) ->
        endpoints.put(name, List.of(endpoint.host(), endpoint.port(), endpoint.securityProtocol().id)));
    Map<String, Object> fields = new TreeMap<>(Map.of("epoch", it.epoch(),
        "incarnationId", it.incarnationId().toString(), "endpoints", endpoints, "fenced", it.fenced(),
        "inControlledShutdown", it.inControlledShutdown(), "logDirs", new TreeSet<>(texts(it.directories())),
        "features", new TreeSet<>(it.supportedFeatures().keySet())));
    fields.put("rack", it.rack().orElse(null));
    return fields;
  }

  private static List<String> texts(List<?> values) {
    return values.stream().map(Object::toString).toList();
  }
}
