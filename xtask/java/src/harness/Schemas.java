package harness;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.File;
import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.HexFormat;
import java.util.LinkedHashSet;
import java.util.Random;
import java.util.Set;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.server.common.ApiMessageAndVersion;

/**
 * Prints the schemas of Kafka's internal logs as a JSON array. Each schema gains "jar", the file
 * it came from, and "samples", records that Kafka's generated classes encoded and printed.
 */
public final class Schemas {
    private static final JsonNodeFactory JSON = JsonNodeFactory.instance;
    private static final String[] STRINGS = {"a", "orders", "\"\\/\b\f\n\r\t\037", "\u00e9\ud83d\ude00"};

    /** How a sample fills its fields. DEFAULTS leaves every tagged field unset. */
    private enum Fill { DEFAULTS, NULLS, EMPTY, FULL }

    private final JsonNode schema;
    private final short version;
    private final Fill fill;
    private final Random random;

    private Schemas(JsonNode schema, short version, Fill fill) {
        this.schema = schema;
        this.version = version;
        this.fill = fill;
        this.random = new Random(schema.get("name").asText().hashCode() + version);
    }

    public static void main(String[] args) throws Exception {
        ObjectMapper mapper = new ObjectMapper().enable(JsonParser.Feature.ALLOW_COMMENTS);
        ArrayNode schemas = JSON.arrayNode();
        for (String path : System.getProperty("java.class.path").split(File.pathSeparator)) {
            String name = new File(path).getName();
            if (!name.startsWith("kafka-") || !name.endsWith(".jar")) continue;
            try (ZipFile jar = new ZipFile(path)) {
                for (ZipEntry entry : Collections.list(jar.entries())) {
                    if (!entry.getName().endsWith(".json")) continue;
                    ObjectNode schema = (ObjectNode) mapper.readTree(jar.getInputStream(entry));
                    if (schema.path("type").asText().matches("metadata|coordinator-.*")
                            || schema.path("name").asText().startsWith("ConsumerProtocol")) {
                        schemas.add(schema.put("jar", name).putPOJO("samples", samples(jar, schema)));
                    }
                }
            }
        }
        mapper.writeValue(System.out, schemas);
    }

    /** Returns lines of "name version hex json" for every version and fill. */
    private static Set<String> samples(ZipFile jar, JsonNode schema) throws Exception {
        String name = schema.get("name").asText();
        String file = jar.stream().map(ZipEntry::getName)
                .filter(entry -> entry.endsWith("/" + name + "JsonConverter.class"))
                .findFirst().orElseThrow();
        Class<?> converter = Class.forName(file.replace(".class", "").replace('/', '.'));
        Set<String> lines = new LinkedHashSet<>();
        for (short version = 0; version < Short.MAX_VALUE; version++) {
            if (!contains(schema.get("validVersions"), version)) break;
            for (Fill fill : Fill.values()) {
                Schemas sample = new Schemas(schema, version, fill);
                ApiMessage message = (ApiMessage) converter.getMethod("read", JsonNode.class, short.class)
                        .invoke(null, sample.struct(schema), version);
                Object json = converter.getMethod("write", message.getClass(), short.class)
                        .invoke(null, message, version);
                String hex = HexFormat.of().formatHex(sample.encode(message));
                lines.add(name + " " + version + " " + hex + " " + json);
            }
        }
        return lines;
    }

    private byte[] encode(ApiMessage message) {
        String type = schema.get("type").asText();
        if (type.equals("coordinator-key")) return MessageUtil.toCoordinatorTypePrefixedBytes(message);
        if (!type.equals("metadata")) return MessageUtil.toVersionPrefixedBytes(version, message);
        ApiMessageAndVersion record = new ApiMessageAndVersion(message, version);
        ObjectSerializationCache cache = new ObjectSerializationCache();
        ByteBuffer buffer = ByteBuffer.allocate(MetadataRecordSerde.INSTANCE.recordSize(record, cache));
        MetadataRecordSerde.INSTANCE.write(record, cache, new ByteBufferAccessor(buffer));
        return Utils.toArray(buffer.flip());
    }

    private JsonNode struct(JsonNode definition) {
        ObjectNode struct = JSON.objectNode();
        for (JsonNode field : definition.get("fields")) {
            boolean tagged = field.has("tag");
            if (!contains(field.get(tagged ? "taggedVersions" : "versions"), version)) continue;
            if (tagged && fill == Fill.DEFAULTS) continue;
            boolean isNull = fill == Fill.NULLS && contains(field.get("nullableVersions"), version);
            String name = field.get("name").asText();
            struct.set(Character.toLowerCase(name.charAt(0)) + name.substring(1),
                    isNull ? JSON.nullNode() : value(field, field.get("type").asText()));
        }
        return struct;
    }

    private JsonNode value(JsonNode field, String type) {
        boolean full = fill == Fill.FULL;
        if (type.startsWith("[]")) {
            ArrayNode array = JSON.arrayNode();
            int count = full ? 2 : fill == Fill.EMPTY ? 0 : 1;
            while (array.size() < count) array.add(value(field, type.substring(2)));
            return array;
        }
        long number = full ? random.nextLong() : 0;
        String text = full ? STRINGS[random.nextInt(STRINGS.length)] + random.nextInt(100) : "";
        return switch (type) {
            case "bool" -> JSON.booleanNode(full);
            case "int8" -> JSON.numberNode((int) (byte) number);
            case "int16" -> JSON.numberNode((int) (short) number);
            case "uint16" -> JSON.numberNode((int) (char) number);
            case "int32" -> JSON.numberNode((int) number);
            case "int64" -> JSON.numberNode(number);
            case "float64" -> JSON.numberNode((int) number / 4.0);
            case "uuid" -> JSON.textNode(new Uuid(number, number * 31).toString());
            case "string" -> JSON.textNode(text);
            case "bytes" -> JSON.binaryNode(Utils.utf8(text));
            default -> struct(field.has("fields") ? field : commonStruct(type));
        };
    }

    private JsonNode commonStruct(String name) {
        for (JsonNode struct : schema.path("commonStructs")) {
            if (struct.get("name").asText().equals(name)) return struct;
        }
        throw new IllegalArgumentException("unknown field type " + name);
    }

    private static boolean contains(JsonNode versions, short version) {
        if (versions == null || versions.asText().equals("none")) return false;
        String[] ends = versions.asText().replace("+", "-" + Short.MAX_VALUE).split("-");
        return Short.parseShort(ends[0]) <= version && version <= Short.parseShort(ends[ends.length - 1]);
    }
}
