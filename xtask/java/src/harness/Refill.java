package harness;

import java.io.File;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.Map;
import org.apache.kafka.common.record.internal.MemoryRecords;

/**
 * Recovers partitions, truncates and appends as a follower does, and waits to be killed.
 *
 * <p>The arguments are a log directory, and a directory with a file of batches for each partition.
 * Each log is truncated to the base offset of its first new batch.
 */
public final class Refill {
  /** The time of the batches, so that no producer expires. */
  private static final long NOW_MS = 1_700_000_000_000L;

  public static void main(String[] args) throws Exception {
    for (File input : new File(args[1]).listFiles()) {
      DrivenLog driven = new DrivenLog(new File(args[0], input.getName()),
          Map.of("segment.index.bytes", "4096"), false, NOW_MS);
      ByteBuffer batches = ByteBuffer.wrap(Files.readAllBytes(input.toPath()));
      driven.log.truncateTo(batches.getLong(0));
      driven.log.appendAsFollower(MemoryRecords.readableRecords(batches), 1);
    }
    System.out.println("done");
    System.in.read();
    System.exit(0);
  }

  private Refill() {}
}
