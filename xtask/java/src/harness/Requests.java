package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.DataInputStream;
import java.lang.reflect.InvocationTargetException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.List;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.ProduceRequestData;
import org.apache.kafka.common.message.ProduceResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/** Sends single requests to a chosen node on loopback, without routing or retries. */
final class Requests {
  private static final int TIMEOUT_MS = 30_000;

  static Object json(String api, int port, short version, String body) throws Exception {
    String prefix = "org.apache.kafka.common.message." + api;
    try {
      Object request = Class.forName(prefix + "RequestDataJsonConverter")
          .getMethod("read", JsonNode.class, short.class)
          .invoke(null, new ObjectMapper().readTree(body), version);
      ApiMessage response = call(port, (ApiMessage) request, version);
      return Class.forName(prefix + "ResponseDataJsonConverter")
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
        .setAcks((short) acks).setTimeoutMs(TIMEOUT_MS).setTransactionalId(transactionalId);
    request.topicData().add(new ProduceRequestData.TopicProduceData().setName(topic)
        .setPartitionData(List.of(new ProduceRequestData.PartitionProduceData().setRecords(records))));
    var response = (ProduceResponseData) call(port, request, (short) 12);
    return Errors.forCode(response.responses().iterator().next().partitionResponses().get(0).errorCode());
  }

  private static ApiMessage call(int port, ApiMessage request, short version) throws Exception {
    RequestHeader header = new RequestHeader(ApiKeys.forId(request.apiKey()), version, "driver", 1);
    ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
    try (Socket socket = new Socket("127.0.0.1", port)) {
      socket.setSoTimeout(TIMEOUT_MS);
      socket.getOutputStream().write(
          ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
      DataInputStream in = new DataInputStream(socket.getInputStream());
      return AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header).data();
    }
  }
}
