package harness;

import java.util.List;
import java.util.Properties;
import java.util.stream.Stream;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.raft.QuorumConfig;
import org.apache.kafka.server.config.AbstractKafkaConfig;

/**
 * Prints grids of the configs that {@link KafkaConfig} accepts (+) and refuses (.).
 *
 * <p>A config is the concatenation of a base, a row and a column. Semicolons separate its settings.
 * A key without a value removes the setting.
 */
public final class ServerConfigs {
  private static final String NODE = "controller.listener.names=C;controller.quorum.voters=1@localhost:2;";
  private static final List<String> BASES = List.of(
      NODE + "process.roles=broker,controller;node.id=1;listeners=PLAINTEXT://:1,C://:2;",
      NODE + "process.roles=broker;node.id=2;",
      NODE + "process.roles=controller;node.id=1;listeners=C://:2;");
  private static final List<String> VALUES = List.of("", "x", "x,x", "x,", "TRUE", "-2", "-1", "0", "+1",
      "7", "0.5", ".5d", "1e3", "NaN", "inf", "5000", "40000", "2147483647", "2147483648");
  private static final List<String> EDITS = Stream.of(
      edits("process.roles", "broker, broker", "Broker"),
      edits("node.id", "3"),
      edits("broker.id", "1"),
      edits("controller.listener.names", "c", "C,D", "SSL"),
      edits("controller.quorum.voters", "1@[::1]:2, 3@C://localhost:3", "localhost:2", "1@localhost",
          "1@0.0.0.0:2", "1@localhost:70000", "1@:2"),
      edits("controller.quorum.bootstrap.servers", "localhost:2", "1@localhost:2"),
      edits("listeners", "plaintext://0.0.0.0:1,c://:2", "C://0.0.0.0:2", "SSL://:1,C://:2", "A://:1",
          "PLAINTEXT://:2,C://:2", "PLAINTEXT://:0,C://:0", "PLAINTEXT://127.0.0.1:2,C://[::1]:2",
          "PLAINTEXT://:1,PLAINTEXT://:3", "PLAINTEXT://:1,PLAINTEXT://:1", "PLAINTEXT://$HOST:1",
          "A://:1,C://:2;inter.broker.listener.name=a",
          "SASL_SSL://:1;security.inter.broker.protocol=SASL_SSL;sasl.enabled.mechanisms=PLAIN"),
      edits("advertised.listeners", "PLAINTEXT://h:1", "PLAINTEXT://h:1,C://h:1", "C://0.0.0.0:2",
          "PLAINTEXT://0.0.0.0:1", "PLAINTEXT://h:1,SSL://h:3", "h:1"),
      edits("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT", "C:TLS", "C:SSL,PLAINTEXT:SSL,",
          "c:ssl, a : ssl,plaintext:plaintext,SSL:SSL,SASL_SSL:SASL_SSL", "C:SSL,C:SSL,PLAINTEXT:SSL"),
      edits("inter.broker.listener.name", "PLAINTEXT", "C"),
      edits("security.inter.broker.protocol", "PLAINTEXT", "SSL"),
      edits("early.start.listeners", "C", "plaintext"),
      edits("cordoned.log.dirs", "*", "*,/a", "/a"),
      edits("max.connections.per.ip.overrides", "h:1,::1:2", "h:x", "h/8:1"),
      Stream.of("max.connections.per.ip=0;", "log.dirs=/a,/b;", "log.retention.hours=0;",
          "log.retention.ms=1;", "controller.quorum.auto.join.enable=true;",
          "group.coordinator.rebalance.protocols=consumer;",
          "unknown=x;leader.replication.throttled.rate=x;listener.name.b.num.io.threads=x;"))
      .flatMap(it -> it).toList();

  public static void main(String[] args) {
    // Whether a class exists depends on the broker's class path.
    List<String> keys = AbstractKafkaConfig.CONFIG_DEF.configKeys().values().stream()
        .filter(it -> it.type != ConfigDef.Type.CLASS && !it.name.endsWith(".assignors"))
        .map(it -> it.name + "=").sorted().toList();
    print(BASES.get(0), keys, VALUES);
    BASES.forEach(base -> print(base, EDITS, EDITS));
  }

  private static Stream<String> edits(String key, String... values) {
    return Stream.concat(Stream.of(key + ";"), Stream.of(values).map(it -> key + "=" + it + ";"));
  }

  private static void print(String base, List<String> rows, List<String> columns) {
    System.out.println("grid\t" + base + "\t" + String.join("\t", columns));
    for (String row : rows) {
      StringBuilder cells = new StringBuilder();
      // Each pair of edits appears once.
      int count = rows == columns ? rows.indexOf(row) + 1 : columns.size();
      columns.subList(0, count).forEach(column -> cells.append(accepts(base + row + column) ? '+' : '.'));
      System.out.println(cells + "\t" + row);
    }
  }

  private static boolean accepts(String settings) {
    Properties given = new Properties();
    for (String setting : settings.split(";")) {
      String[] pair = setting.split("=", 2);
      given.compute(pair[0], (key, old) -> pair.length == 2 ? pair[1] : null);
    }
    try {
      // KafkaRaftServer parses the voters again, and then requires routable addresses.
      QuorumConfig.parseVoterConnections(KafkaConfig.fromProps(given, false).quorumConfig().voters());
      return true;
    } catch (RuntimeException refused) {
      return false;
    }
  }

  private ServerConfigs() {}
}
