package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.reflect.InvocationTargetException;
import java.util.List;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.ProduceRequestData;
import org.apache.kafka.common.message.ProduceResponseData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;

/** Sends single requests to a chosen node on loopback, without routing or retries. */
final class Requests {
  static Object json(String api, int port, short version, String body) throws Exception {
    ApiMessage request = read(api, version, new ObjectMapper().readTree(body));
    return write(api, version, call(port, request, version));
  }

  static ApiMessage read(String api, short version, JsonNode body) throws Exception {
    try {
      return (ApiMessage) converter(api + "Request").getMethod("read", JsonNode.class, short.class)
          .invoke(null, body, version);
    } catch (InvocationTargetException error) {
      throw new IllegalArgumentException(error.getCause());
    }
  }

  static Object write(String api, short version, ApiMessage response) throws Exception {
    try {
      return converter(api + "Response")
          .getMethod("write", response.getClass(), short.class, boolean.class)
          .invoke(null, response, version, false); // Reports the size of records.
    } catch (InvocationTargetException error) {
      throw new IllegalArgumentException(error.getCause());
    }
  }

  static Errors produce(int port, String topic, int acks, int bytes) throws Exception {
    SimpleRecord record = new SimpleRecord(System.currentTimeMillis(), new byte[bytes]);
    return produce(port, topic, acks, null, MemoryRecords.withRecords(Compression.NONE, record));
  }

  static Errors produce(int port, String topic, int acks, String transactionalId, MemoryRecords records)
      throws Exception {
    var request = new ProduceRequestData()
        .setAcks((short) acks).setTimeoutMs(Connection.TIMEOUT_MS).setTransactionalId(transactionalId);
    request.topicData().add(new ProduceRequestData.TopicProduceData().setName(topic)
        .setPartitionData(List.of(new ProduceRequestData.PartitionProduceData().setRecords(records))));
    var response = (ProduceResponseData) call(port, request, (short) 12);
    return Errors.forCode(response.responses().iterator().next().partitionResponses().get(0).errorCode());
  }

  private static Class<?> converter(String message) throws ClassNotFoundException {
    return Class.forName("org.apache.kafka.common.message." + message + "DataJsonConverter");
  }

  private static ApiMessage call(int port, ApiMessage request, short version) throws Exception {
    try (Connection connection = new Connection(port)) {
      return connection.call(request, version);
    }
  }
}
