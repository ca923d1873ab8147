package org.apache.kafka.common.utils;

import java.io.FilterInputStream;
import java.nio.ByteBuffer;

/** Provides a class that version 1.0.0 of Aiven's plugin needs and Kafka 4.4 has moved. */
public final class ByteBufferInputStream extends FilterInputStream {
  public ByteBufferInputStream(ByteBuffer buffer) {
    super(new org.apache.kafka.common.utils.internals.ByteBufferInputStream(buffer));
  }
}
