package harness;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.stream.Stream;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.network.ListenerName;

/** Prints the sockets that {@link KafkaConfig} selects for each combination of listener settings. */
public final class ListenerConfigs {
  private static final String MAP = "listener.security.protocol.map";
  private static final String ADVERTISED = "advertised.listeners";
  private static final String INTER_NAME = "inter.broker.listener.name";
  private static final String INTER_PROTOCOL = "security.inter.broker.protocol";
  private static final String STOCK_MAP =
      "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
  private static final String ABSENT = "-";
  private static final String LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

  /** A config takes one choice from each axis. Without {@code process.roles}, it is standalone. */
  private static final List<List<String>> AXES = List.of(
      List.of(ABSENT, "process.roles=broker controller.listener.names=CONTROLLER"),
      axis("listeners", "PLAINTEXT://:1", "SASL_PLAINTEXT://:2", "SSL://:3", "plaintext://:1,ssl://:3",
          "SASL_PLAINTEXT://:2,PLAINTEXT://:1", "client://:4", "INNER://:5,CLIENT://:4",
          "PLAINTEXT://:1,CLIENT://:4,CONTROLLER://:6"),
      axis(ADVERTISED, "PLAINTEXT://h:1", "sasl_plaintext://h:2", "PLAINTEXT://h:1,SSL://h:3",
          "CLIENT://h:4", "INNER://h:5,CLIENT://h:4", "PLAINTEXT://h:1,plaintext://h:7",
          "CONTROLLER://h:6"),
      axis(MAP, STOCK_MAP + ",CONTROLLER:PLAINTEXT", "CLIENT:SASL_SSL", "SSL:SSL,CONTROLLER:PLAINTEXT",
          "client:sasl_ssl,inner:plaintext,plaintext:plaintext,controller:plaintext",
          "CLIENT:SSL,INNER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
          "CLIENT:PLAINTEXT,INNER:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
          "PLAINTEXT:SSL,SSL:PLAINTEXT,CONTROLLER:SSL"),
      List.of(ABSENT, INTER_NAME + "=client", INTER_NAME + "=INNER", INTER_PROTOCOL + "=SSL",
          INTER_PROTOCOL + "=SASL_PLAINTEXT", INTER_NAME + "=PLAINTEXT " + INTER_PROTOCOL + "=PLAINTEXT"));

  public static void main(String[] args) {
    List<String> configs = List.of("");
    for (List<String> axis : AXES) {
      System.out.println("axis\t" + String.join("\t", axis));
      configs = configs.stream().flatMap(head -> axis.stream().map(it -> head + " " + it)).toList();
    }
    List<String> verdicts = new ArrayList<>();
    StringBuilder cells = new StringBuilder();
    for (String config : configs) {
      String verdict = verdict(config);
      if (verdict != null && !verdicts.contains(verdict)) {
        System.out.println("verdict\t" + LETTERS.charAt(verdicts.size()) + "\t" + verdict);
        verdicts.add(verdict);
      }
      cells.append(verdict == null ? '.' : LETTERS.charAt(verdicts.indexOf(verdict)));
    }
    System.out.print(cells.toString().replaceAll(".{1,96}", "cells\t$0\n"));
  }

  private static List<String> axis(String key, String... values) {
    return Stream.concat(Stream.of(ABSENT), Stream.of(values).map(it -> key + "=" + it)).toList();
  }

  /** Returns the listeners and outbound connections, or null if Kafka refuses the config. */
  private static String verdict(String pairs) {
    Properties given = new Properties();
    Stream.of(pairs.split(" ")).map(it -> it.split("=")).filter(it -> it.length == 2)
        .forEach(it -> given.put(it[0], it[1]));
    given.put("node.id", "1");
    given.put("controller.quorum.bootstrap.servers", "localhost:6");
    boolean isCluster = given.containsKey("process.roles");
    if (!isCluster) {
      addClusterSettings(given);
    }
    KafkaConfig config;
    try {
      config = KafkaConfig.fromProps(given, false);
    } catch (ConfigException | IllegalArgumentException refused) {
      return null;
    }
    List<String> sockets = new ArrayList<>();
    for (var all = config.dataPlaneListeners().iterator(); all.hasNext(); ) {
      var listener = all.next();
      sockets.add(listener.port() + ":" + listener.securityProtocol());
    }
    if (isCluster) {
      sockets.add("controller:"
          + config.effectiveListenerSecurityProtocolMap().get(new ListenerName("CONTROLLER")));
      sockets.add("brokers:" + config.interBrokerSecurityProtocol());
    }
    return String.join(" ", sockets);
  }

  /** Adds the controller and inter-broker settings, which a standalone broker does not require. */
  private static void addClusterSettings(Properties given) {
    String listeners = given.getProperty("listeners", "PLAINTEXT://:9092");
    given.put("process.roles", listeners.contains("CONTROLLER") ? "broker,controller" : "broker");
    given.put("controller.listener.names", "CONTROLLER");
    String map = given.getProperty(MAP, STOCK_MAP);
    if (!map.toUpperCase(Locale.ROOT).contains("CONTROLLER")) {
      given.put(MAP, map + ",CONTROLLER:PLAINTEXT");
    }
    if (!given.containsKey(INTER_NAME) && !given.containsKey(INTER_PROTOCOL)) {
      given.put(INTER_NAME, given.getProperty(ADVERTISED, listeners).split(":")[0]);
    }
  }

  private ListenerConfigs() {}
}
