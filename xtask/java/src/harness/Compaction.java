package harness;

import java.io.File;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.storage.internals.log.Cleaner;
import org.apache.kafka.storage.internals.log.LogToClean;
import org.apache.kafka.storage.internals.log.SkimpyOffsetMap;
import org.apache.kafka.storage.internals.utils.Throttler;

/** The compaction benchmark of {@link Storage}: Kafka's cleaner on a log with many keys. */
final class Compaction {
  private static final int MAP_BYTES = 128 << 20;
  private static final int BUFFER_BYTES = 1 << 20;

  private static Map<String, String> config() {
    Map<String, String> config = new HashMap<>();
    config.put("segment.bytes", "" + (128 << 20));
    config.put("retention.ms", "-1");
    config.put("cleanup.policy", "compact");
    config.put("file.delete.delay.ms", "0");
    return config;
  }

  /** Cleans a log and returns the seconds. */
  static double clean(File dir, long firstDirty) throws Exception {
    try (var opened = new Storage.Opened(dir, config(), true)) {
      opened.log.updateHighWatermark(opened.log.logEndOffset());
      Cleaner cleaner = new Cleaner(0, new SkimpyOffsetMap(MAP_BYTES), BUFFER_BYTES, BUFFER_BYTES,
          0.9, new Throttler(Double.MAX_VALUE, 1_000, "cleaner", "bytes", Time.SYSTEM),
          Time.SYSTEM, partition -> { });
      long uncleanable = opened.log.activeSegment().baseOffset();
      long start = System.nanoTime();
      cleaner.clean(new LogToClean(opened.log, firstDirty, uncleanable, false));
      return Storage.seconds(start);
    }
  }

  private Compaction() {}
}
