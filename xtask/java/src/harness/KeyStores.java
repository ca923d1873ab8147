package harness;

import java.io.ByteArrayInputStream;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Builds key stores from PEM files that hold one certificate, and optionally its EC key. */
final class KeyStores {
  /** Writes a key store, or a trust store if the PEM file has no key. */
  static void convert(String pem, String type, String target, String password, String keyPassword)
      throws Exception {
    KeyStore store = read(pem, type, keyPassword);
    try (OutputStream out = Files.newOutputStream(Path.of(target))) {
      store.store(out, password.toCharArray());
    }
  }

  /** Returns a new context, so that no TLS session is resumed. The certificate may be null. */
  static SSLContext context(String authority, String certificate) throws Exception {
    var trust = TrustManagerFactory.getInstance("PKIX");
    trust.init(read(authority, "JKS", ""));
    // Unlike PKIX, this key manager does not inspect the certificate that it presents.
    var keys = KeyManagerFactory.getInstance("SunX509");
    keys.init(certificate == null ? null : read(certificate, "JKS", ""), new char[0]);
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    return context;
  }

  private static KeyStore read(String pem, String type, String keyPassword) throws Exception {
    String text = Files.readString(Path.of(pem));
    Certificate certificate = CertificateFactory.getInstance("X.509")
        .generateCertificate(new ByteArrayInputStream(section(text, "CERTIFICATE")));
    KeyStore store = KeyStore.getInstance(type);
    store.load(null, null);
    if (text.contains("PRIVATE KEY")) {
      var spec = new PKCS8EncodedKeySpec(section(text, "PRIVATE KEY"));
      store.setKeyEntry("key", KeyFactory.getInstance("EC").generatePrivate(spec),
          keyPassword.toCharArray(), new Certificate[] {certificate});
    } else {
      store.setCertificateEntry("authority", certificate);
    }
    return store;
  }

  private static byte[] section(String text, String label) {
    return Base64.getMimeDecoder().decode(text.split("-----(BEGIN|END) " + label + "-----")[1]);
  }
}
