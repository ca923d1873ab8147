package harness;

import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import kafka.tools.StorageTool;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialDeletion;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicExistsException;

/**
 * Runs commands against a cluster, with the line protocol of {@link Client}.
 *
 * <p>usage: ClusterDriver BOOTSTRAP
 *
 * <pre>
 * format CONFIG FLAG                    formats a node's directories with this driver's cluster ID
 * cluster-id                            returns that ID
 * call API PORT VERSION JSON            sends one request; returns the response as JSON
 * produce PORT TOPIC ACKS BYTES         sends one record to partition 0; returns the error name
 * create TOPIC REPLICAS [KEY=VALUE...]  REPLICAS has one list per partition: [[1,2],[2,1]]
 * reassign TOPIC REPLICAS
 * elect TOPIC PARTITIONS                requests a preferred leader election
 * configure TOPIC|* KEY=VALUE...        a star is the broker default; an empty value deletes a key
 * configure @BROKER KEY=VALUE...        the same, for one broker
 * delete TOPIC
 * share TOPIC                           returns the exception that a share consumer gets
 * delete-records TOPIC OFFSET           returns the low watermark of partition 0
 * offset TOPIC start|local-start|end    returns that offset of partition 0
 * image DIR                             see {@link MetadataImages}
 * load TOPIC RATE, progress TOPIC, verify TOPIC                    see {@link VerifiedLoad}
 * expect-stalls TOPIC                                              precedes load if leaders will stall
 * join GROUP PROTOCOL TOPIC, drain GROUP, leave GROUP              see {@link GroupMembers}
 * transactions TOPIC COUNT, late-marker TOPIC PORT, committed TOPIC   see {@link TransactionLoad}
 * start-transactions TOPIC, await-transactions, stop-transactions  the same, in the background
 * secure KEY=VALUE...                   adds configs to all clients
 * store PEM TYPE FILE PASSWORD KEY_PASSWORD                        see {@link KeyStores}
 * scram USER MECHANISM [PASSWORD]       sets or deletes a credential
 * open PORT IDENTITY, ask SESSION API VERSION JSON, api-names      see {@link Sessions}
 * authenticate SESSION LOGIN, certificate SESSION                  see {@link Connection}
 * reset                                 closes all loads, groups and sessions
 * </pre>
 */
public final class ClusterDriver {
  private static final ObjectMapper JSON = new ObjectMapper();

  private final String clusterId = Uuid.randomUuid().toString();
  private final Sessions sessions = new Sessions();
  private final ClusterClients clients;
  private final TransactionLoad transactions;
  private final Map<String, VerifiedLoad> loads = new HashMap<>();
  private final Map<String, GroupMembers> groups = new HashMap<>();

  private ClusterDriver(String bootstrap) {
    clients = new ClusterClients(bootstrap);
    transactions = new TransactionLoad(clients);
  }

  public static void main(String[] args) throws Exception {
    ProcessHandle.current().parent().ifPresent(
        parent -> parent.onExit().thenRun(() -> Runtime.getRuntime().halt(1)));
    ClusterDriver driver = new ClusterDriver(args[0]);
    Client.serve(words -> List.of(String.valueOf(driver.query(words))));
  }

  private Object query(String[] words) throws Exception {
    return switch (words[0]) {
      case "call" -> Requests.json(words[1], number(words[2]), Short.parseShort(words[3]), words[4]);
      case "open" -> sessions.open(number(words[1]), JSON.readTree(words[2]));
      case "ask" ->
          sessions.ask(words[1], words[2], Short.parseShort(words[3]), JSON.readTree(words[4]));
      case "authenticate" -> sessions.get(words[1]).authenticate(JSON.readTree(words[2]));
      case "certificate" -> sessions.get(words[1]).certificate();
      case "cluster-id" -> clusterId;
      case "api-names" -> Sessions.names();
      case "produce" -> Requests.produce(number(words[1]), words[2], number(words[3]), number(words[4]));
      case "offset" -> offset(new TopicPartition(words[1], 0), words[2]);
      case "delete-records" -> deleteRecords(new TopicPartition(words[1], 0), number(words[2]));
      case "image" -> MetadataImages.replay(Path.of(words[1]));
      case "verify" -> loads.get(words[1]).verify();
      case "stop-transactions" -> transactions.stop();
      case "share" -> clients.shareFailure(words[1]);
      case "drain" -> groups.get(words[1]).drain();
      default -> {
        run(words);
        yield "";
      }
    };
  }

  private void run(String[] words) throws Exception {
    switch (words[0]) {
      case "format" -> format(words[1], words[2]);
      case "secure" -> clients.secure(Client.pairs(words, 1));
      case "store" -> KeyStores.convert(words[1], words[2], words[3], words[4], words[5]);
      case "scram" -> scram(words[1], words[2], words.length > 3 ? words[3] : null);
      case "create" -> create(new NewTopic(words[1], replicas(words[2])).configs(Client.pairs(words, 3)));
      case "reassign" -> reassign(words[1], replicas(words[2]));
      case "elect" -> admin().electLeaders(ElectionType.PREFERRED,
          Set.copyOf(ClusterClients.partitions(words[1], number(words[2])))).partitions().get();
      case "configure" -> configure(words[1], Client.pairs(words, 2));
      case "delete" -> admin().deleteTopics(List.of(words[1])).all().get();
      case "load" -> loads.computeIfAbsent(words[1], it -> new VerifiedLoad(clients, it, false)).resume(number(words[2]));
      case "expect-stalls" -> loads.put(words[1], new VerifiedLoad(clients, words[1], true));
      case "progress" -> loads.get(words[1]).awaitProgress();
      case "join" -> groups.put(words[1], new GroupMembers(clients, words[1], words[2], words[3]));
      case "leave" -> groups.remove(words[1]).close();
      case "transactions" -> transactions.alternate(words[1], number(words[2]));
      case "start-transactions" -> transactions.start(words[1]);
      case "await-transactions" -> transactions.awaitProgress();
      case "late-marker" -> transactions.lateMarker(words[1], number(words[2]));
      case "committed" -> transactions.verify(words[1]);
      case "reset" -> reset();
      default -> throw new IllegalArgumentException("unknown command " + words[0]);
    }
  }

  private void format(String config, String flag) {
    String[] args = {"format", "--cluster-id", clusterId, "--config", config, flag};
    if (StorageTool.execute(args, new PrintStream(OutputStream.nullOutputStream())) != 0) {
      throw new IllegalStateException("cannot format the directories of " + config);
    }
  }

  private void scram(String user, String name, String password) throws Exception {
    ScramMechanism mechanism = ScramMechanism.fromMechanismName(name);
    admin().alterUserScramCredentials(List.of(password == null
        ? new UserScramCredentialDeletion(user, mechanism)
        : new UserScramCredentialUpsertion(user, new ScramCredentialInfo(mechanism, 4096), password)
    )).all().get();
  }

  private void create(NewTopic topic) throws Exception {
    try {
      admin().createTopics(List.of(topic)).all().get();
    } catch (ExecutionException error) {
      // The client retries a request that timed out, although it may have succeeded.
      if (!(error.getCause() instanceof TopicExistsException)) {
        throw error;
      }
    }
  }

  private void reassign(String topic, Map<Integer, List<Integer>> replicas) throws Exception {
    Map<TopicPartition, Optional<NewPartitionReassignment>> moves = new HashMap<>();
    replicas.forEach((index, ids) ->
        moves.put(new TopicPartition(topic, index), Optional.of(new NewPartitionReassignment(ids))));
    admin().alterPartitionReassignments(moves).all().get();
  }

  private void configure(String topic, Map<String, String> values) throws Exception {
    ConfigResource resource = topic.equals("*") || topic.startsWith("@")
        ? new ConfigResource(ConfigResource.Type.BROKER, topic.substring(1))
        : new ConfigResource(ConfigResource.Type.TOPIC, topic);
    List<AlterConfigOp> changes = new ArrayList<>();
    values.forEach((key, value) -> changes.add(new AlterConfigOp(new ConfigEntry(key, value),
        value.isEmpty() ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET)));
    admin().incrementalAlterConfigs(Map.of(resource, changes)).all().get();
  }

  private long offset(TopicPartition partition, String which) throws Exception {
    OffsetSpec spec = Map.of("start", OffsetSpec.earliest(), "local-start", OffsetSpec.earliestLocal(),
        "end", OffsetSpec.latest()).get(which);
    return admin().listOffsets(Map.of(partition, spec)).partitionResult(partition).get().offset();
  }

  private long deleteRecords(TopicPartition partition, long offset) throws Exception {
    return admin().deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(offset)))
        .lowWatermarks().get(partition).get().lowWatermark();
  }

  private void reset() throws Exception {
    loads.values().forEach(VerifiedLoad::close);
    loads.clear();
    for (GroupMembers group : groups.values()) {
      group.close();
    }
    groups.clear();
    sessions.close();
  }

  private Admin admin() {
    return clients.admin();
  }

  private static Map<Integer, List<Integer>> replicas(String json) throws Exception {
    Map<Integer, List<Integer>> replicas = new HashMap<>();
    JSON.readValue(json, new TypeReference<List<List<Integer>>>() {})
        .forEach(ids -> replicas.put(replicas.size(), ids));
    return replicas;
  }

  private static int number(String word) {
    return Integer.parseInt(word);
  }
}
