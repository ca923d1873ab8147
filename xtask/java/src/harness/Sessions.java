package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.types.BoundField;
import org.apache.kafka.common.protocol.types.Field;
import org.apache.kafka.common.protocol.types.Schema;
import org.apache.kafka.common.protocol.types.TaggedFields;
import org.apache.kafka.common.protocol.types.Type;

/** TLS connections that stay open between commands, identified by number. */
final class Sessions {
  private static final JsonNodeFactory NODES = JsonNodeFactory.instance;
  private static final Pattern WORD_START = Pattern.compile("_(.)");

  private final List<Connection> connections = new ArrayList<>();

  int open(int port, JsonNode identity) throws Exception {
    connections.add(new Connection(port, identity));
    return connections.size() - 1;
  }

  Connection get(String number) {
    return connections.get(Integer.parseInt(number));
  }

  /** Returns the response, or null if the node closes the connection. A timeout is an error. */
  Object ask(String number, String api, short version, JsonNode body) throws Exception {
    Schema schema = key(api).messageType.requestSchemas()[version];
    var request = Requests.read(api, version, fit(body, schema));
    try {
      return Requests.write(api, version, get(number).call(request, version));
    } catch (SocketTimeoutException error) {
      throw error;
    } catch (IOException closed) {
      return null;
    }
  }

  void close() throws IOException {
    for (Connection connection : connections) {
      connection.close();
    }
    connections.clear();
  }

  /** Returns each API's name by its key. */
  static ObjectNode names() {
    ObjectNode names = NODES.objectNode();
    Arrays.stream(ApiKeys.values()).forEach(it -> names.put("" + it.id, it.name));
    return names;
  }

  private static ApiKeys key(String api) {
    return Arrays.stream(ApiKeys.values()).filter(it -> it.name.equals(api)).findAny().get();
  }

  /** Drops the fields that a version lacks, and fills in the missing ones with empty values. */
  private static JsonNode fit(JsonNode value, Type type) {
    if (value == null) {
      return empty(type);
    }
    if (value.isArray()) {
      ArrayNode items = NODES.arrayNode();
      value.forEach(it -> items.add(fit(it, type.arrayElementType().get())));
      return items;
    }
    if (!value.isObject() || !(type instanceof Schema schema)) {
      return value;
    }
    ObjectNode fitted = NODES.objectNode();
    for (BoundField field : schema.fields()) {
      if (field.def.type instanceof TaggedFields tagged) {
        tagged.fields().values().stream().filter(it -> value.has(name(it)))
            .forEach(it -> fitted.set(name(it), value.get(name(it))));
      } else {
        fitted.set(name(field.def), fit(value.get(name(field.def)), field.def.type));
      }
    }
    return fitted;
  }

  private static JsonNode empty(Type type) {
    if (type.isNullable()) {
      return NODES.nullNode();
    }
    if (type.isArray()) {
      return NODES.arrayNode();
    }
    return switch (type.toString()) {
      case "BOOLEAN" -> NODES.booleanNode(false);
      case "UUID" -> NODES.textNode(Uuid.ZERO_UUID.toString());
      case "STRING", "COMPACT_STRING", "BYTES", "COMPACT_BYTES" -> NODES.textNode("");
      default -> NODES.numberNode(0);
    };
  }

  private static String name(Field field) {
    return WORD_START.matcher(field.name).replaceAll(it -> it.group(1).toUpperCase());
  }
}
