package harness;

import java.lang.reflect.Field;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.Function;
import java.util.stream.Collectors;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.ConfigKey;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.server.config.DynamicConfig;
import org.apache.kafka.server.config.ServerTopicConfigSynonyms;
import org.apache.kafka.server.metrics.ClientMetricsConfigs;
import org.apache.kafka.storage.internals.log.LogConfig;

/** Prints Kafka's columns of {@code log-manager/node/src/config_def/keys.tsv}. */
public final class ConfigKeys {
  public static void main(String[] args) throws Exception {
    Map<String, ConfigKey> broker = new TreeMap<>(DynamicConfig.Broker.configKeys());
    broker.putAll(AbstractKafkaConfig.CONFIG_DEF.configKeys());
    print("broker", broker, ConfigKeys::nextSynonym);
    print("topic", LogConfig.configDefCopy().configKeys(),
        ServerTopicConfigSynonyms.TOPIC_CONFIG_SYNONYMS::get);
    print("group", GroupConfig.CONFIG_DEF.configKeys(),
        name -> GroupConfig.brokerSynonym(name).orElse(null));
    print("client-metrics", ClientMetricsConfigs.configDef().configKeys(), name -> null);
  }

  private static void print(String scope, Map<String, ConfigKey> keys, Function<String, String> fallback)
      throws Exception {
    Map<String, String> modes = DynamicBrokerConfig.dynamicConfigUpdateModes();
    for (ConfigKey key : new TreeMap<>(keys).values()) {
      String value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
      // This default comes from a hash map.
      if (key.name.equals("listener.security.protocol.map")) {
        value = sorted(List.of(value.split(",")), ",");
      }
      boolean isHidden = key.internalConfig
          || scope.equals("broker") && !AbstractKafkaConfig.CONFIG_DEF.names().contains(key.name);
      System.out.println(String.join("\t", scope, key.name, key.type.name(), String.valueOf(value),
          bounds(key.validator), Objects.toString(fallback.apply(key.name), ""),
          scope.equals("broker") ? modes.getOrDefault(key.name, "read-only") : "cluster-wide",
          isHidden ? "internal" : "public"));
    }
  }

  private static String nextSynonym(String name) {
    List<String> all = DynamicBrokerConfig.brokerConfigSynonyms(name, false);
    return all.stream().skip(all.indexOf(name) + 1).findFirst().orElse(null);
  }

  /** Returns the allowed words and ranges, or nothing if the validator has another rule. */
  private static String bounds(Object validator) throws Exception {
    return switch (validator == null ? "" : validator.getClass().getSimpleName()) {
      case "Range" -> Objects.toString(field(validator, "min"), "")
          + ".." + Objects.toString(field(validator, "max"), "");
      case "ValidList" -> bounds(field(validator, "validString"));
      case "ValidString" -> sorted((Collection<?>) field(validator, "validStrings"), "|");
      case "CaseInsensitiveValidString" ->
          "(?i)" + sorted((Collection<?>) field(validator, "validStrings"), "|");
      case "LambdaValidator" ->
          validator.toString().replaceAll("^\\[(\\d+),...,(\\d+)] or (.*)", "$1..$2|$3");
      default -> "";
    };
  }

  private static String sorted(Collection<?> items, String separator) {
    return items.stream().map(String::valueOf).sorted().collect(Collectors.joining(separator));
  }

  private static Object field(Object object, String name) throws Exception {
    Field field = object.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field.get(object);
  }

  private ConfigKeys() {}
}
