package harness;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.Closeable;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.Base64;
import javax.net.ssl.SSLSocket;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.CallbackHandler;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.sasl.Sasl;
import javax.security.sasl.SaslClient;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslAuthenticateResponseData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.message.SaslHandshakeResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.security.scram.internals.ScramSaslClientProvider;

/** A blocking connection to a node on loopback, with one request in flight. */
final class Connection implements Closeable {
  static final int TIMEOUT_MS = 30_000;
  private static final String HOST = "127.0.0.1";

  static {
    ScramSaslClientProvider.initialize();
  }

  private final Socket socket;

  /** Connects without TLS. */
  Connection(int port) throws IOException {
    socket = new Socket(HOST, port);
    socket.setSoTimeout(TIMEOUT_MS);
  }

  /** Connects with TLS, which starts on first use. See {@code Identity} in the rig. */
  Connection(int port, JsonNode identity) throws Exception {
    var factory = KeyStores.context(identity.get("authority").asText(),
        identity.get("certificate").textValue()).getSocketFactory();
    InetAddress source = InetAddress.getByName(identity.get("source").asText());
    socket = factory.createSocket(HOST, port, source, 0);
    socket.setSoTimeout(TIMEOUT_MS);
    socket.setTcpNoDelay(true);
  }

  /** Returns the server's certificate in base64. */
  String certificate() throws Exception {
    var chain = ((SSLSocket) socket).getSession().getPeerCertificates();
    return Base64.getEncoder().encodeToString(chain[0].getEncoded());
  }

  /** Authenticates or reauthenticates, and returns the session lifetime in milliseconds. */
  long authenticate(JsonNode login) throws Exception {
    String mechanism = login.get("mechanism").asText();
    var handshake = new SaslHandshakeRequestData().setMechanism(mechanism);
    Errors.forCode(((SaslHandshakeResponseData) call(handshake, (short) 1)).errorCode())
        .maybeThrow();
    CallbackHandler handler = callbacks -> {
      for (Callback callback : callbacks) {
        if (callback instanceof NameCallback name) {
          name.setName(login.get("user").asText());
        } else if (callback instanceof PasswordCallback password) {
          password.setPassword(login.get("password").asText().toCharArray());
        }
      }
    };
    SaslClient client =
        Sasl.createSaslClient(new String[] {mechanism}, null, "kafka", HOST, null, handler);
    long lifetime = 0;
    for (byte[] token = client.evaluateChallenge(new byte[0]); token != null; ) {
      var request = new SaslAuthenticateRequestData().setAuthBytes(token);
      var response = (SaslAuthenticateResponseData) call(request, (short) 2);
      if (response.errorCode() != 0) {
        throw Errors.forCode(response.errorCode()).exception(response.errorMessage());
      }
      lifetime = response.sessionLifetimeMs();
      token = client.isComplete() ? null : client.evaluateChallenge(response.authBytes());
    }
    return lifetime;
  }

  ApiMessage call(ApiMessage request, short version) throws IOException {
    var header = new RequestHeader(ApiKeys.forId(request.apiKey()), version, "driver", 1);
    var body = RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
    socket.getOutputStream().write(
        ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
    DataInputStream in = new DataInputStream(socket.getInputStream());
    byte[] response = new byte[in.readInt()];
    in.readFully(response);
    return AbstractResponse.parseResponse(ByteBuffer.wrap(response), header).data();
  }

  @Override
  public void close() throws IOException {
    socket.close();
  }
}
