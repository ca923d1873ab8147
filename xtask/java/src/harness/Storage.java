package harness;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.internals.BufferSupplier;
import org.apache.kafka.server.common.RequestLocal;
import org.apache.kafka.server.storage.log.FetchIsolation;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.storage.internals.log.AppendOrigin;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogDirFailureChannel;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.apache.kafka.storage.internals.log.VerificationGuard;
import org.apache.kafka.storage.log.metrics.BrokerTopicStats;

/**
 * Times operations on Kafka's log in one warm JVM.
 *
 * <p>Each line of stdin is {@code COMMAND COUNT DIR}. The answer is one line with a number, by
 * default the elapsed seconds. Batches and queries come from the file {@code DIR/../input}.
 *
 * <pre>
 * append    appends the batches COUNT times as the leader
 * decode    decodes the batches COUNT times
 * checksum  returns the checksum of the decoded records
 * read      reads at each (offset, timestamp) query COUNT times; times the last pass
 * times     the same with timestamp lookups
 * recover   opens the log without the clean-shutdown marker
 * many      writes COUNT small segments; returns the number of segments
 * open      opens the log with the clean-shutdown marker
 * clean     compacts the log with one thread and a 128 MiB map; COUNT is the first dirty offset
 * count     returns the number of records in the log
 * </pre>
 */
public final class Storage {
  private final BufferSupplier buffers = BufferSupplier.create();

  /** Keeps the JIT compiler from removing the decoding. */
  private volatile long sink;

  public static void main(String[] args) throws Exception {
    Storage storage = new Storage();
    BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
    for (String line = commands.readLine(); line != null; line = commands.readLine()) {
      System.out.println(storage.run(line.split(" ", 3)));
      System.out.flush();
    }
    System.exit(0);
  }

  private double run(String[] words) throws Exception {
    int count = Integer.parseInt(words[1]);
    File dir = new File(words[2]);
    return switch (words[0]) {
      case "append" -> append(dir, count);
      case "decode" -> decode(batches(dir), count);
      case "checksum" -> batches(dir).stream().mapToLong(this::checksum).sum();
      case "read" -> lookUp(dir, count, Storage::read);
      case "times" -> lookUp(dir, count, Storage::findTime);
      case "recover" -> recover(dir);
      case "many" -> many(dir, count);
      case "open" -> open(dir);
      case "clean" -> Compaction.clean(dir, count);
      case "count" -> count(dir);
      default -> throw new IllegalArgumentException(words[0]);
    };
  }

  /** A log and its scheduler. Closing waits for background tasks. */
  static final class Opened implements AutoCloseable {
    final KafkaScheduler scheduler = new KafkaScheduler(1);
    final UnifiedLog log;

    Opened(File dir, Map<String, String> config, boolean clean) throws IOException {
      scheduler.startup();
      Files.createDirectories(dir.toPath());
      log = UnifiedLog.create(dir, new LogConfig(config), 0L, 0L, scheduler,
          new BrokerTopicStats(), Time.SYSTEM, 300_000,
          new ProducerStateManagerConfig(86_400_000, false), 600_000, new LogDirFailureChannel(4),
          clean, Optional.empty());
    }

    @Override
    public void close() {
      try {
        scheduler.shutdown();
      } catch (InterruptedException interrupted) {
        Thread.currentThread().interrupt();
      }
      log.close();
    }
  }

  private static Map<String, String> config() {
    Map<String, String> config = new HashMap<>();
    config.put("segment.bytes", "1073741824");
    config.put("retention.ms", "-1");
    return config;
  }

  private static ByteBuffer input(File dir) throws IOException {
    return ByteBuffer.wrap(Files.readAllBytes(dir.toPath().resolveSibling("input")));
  }

  static List<MemoryRecords> batches(File dir) throws IOException {
    List<MemoryRecords> batches = new ArrayList<>();
    for (ByteBuffer input = input(dir); input.hasRemaining(); ) {
      byte[] batch = new byte[12 + input.getInt(input.position() + 8)];
      input.get(batch);
      batches.add(MemoryRecords.readableRecords(ByteBuffer.wrap(batch)));
    }
    return batches;
  }

  private double append(File dir, int passes) throws Exception {
    remove(dir);
    List<MemoryRecords> batches = batches(dir);
    // A broker's request handler reuses its decompression buffers.
    RequestLocal local = new RequestLocal(buffers);
    try (Opened opened = new Opened(dir, config(), true)) {
      long start = System.nanoTime();
      for (int pass = 0; pass < passes; pass++) {
        for (MemoryRecords batch : batches) {
          batch.buffer().putLong(0, 0L);
          opened.log.appendAsLeader(batch, 0, AppendOrigin.CLIENT, local,
              VerificationGuard.SENTINEL, (short) 0);
        }
      }
      return seconds(start);
    } finally {
      // Discard the dirty pages, so that their writeback does not slow the next turn.
      remove(dir);
    }
  }

  private double decode(List<MemoryRecords> batches, int passes) {
    long start = System.nanoTime();
    long sum = 0;
    for (int pass = 0; pass < passes; pass++) {
      for (MemoryRecords batch : batches) {
        sum += checksum(batch);
      }
    }
    sink = sum;
    return seconds(start);
  }

  private long checksum(MemoryRecords batches) {
    long sum = 0;
    for (var batch : batches.batches()) {
      batch.ensureValid();
      try (var records = batch.streamingIterator(buffers)) {
        while (records.hasNext()) {
          var record = records.next();
          sum += record.offset() + (record.timestamp() & 0xffff) + record.keySize()
              + record.valueSize() + record.headers().length;
        }
      }
    }
    return sum;
  }

  private interface Lookup {
    boolean finds(UnifiedLog log, long offset, long time) throws IOException;
  }

  private static boolean read(UnifiedLog log, long offset, long time) throws IOException {
    return log.read(offset, 4096, FetchIsolation.LOG_END, true).records.sizeInBytes() > 0;
  }

  private static boolean findTime(UnifiedLog log, long offset, long time) {
    var found = log.fetchOffsetByTimestamp(time, Optional.empty());
    return found.timestampAndOffsetOpt().orElseThrow().offset == offset;
  }

  private double lookUp(File dir, int passes, Lookup lookup) throws Exception {
    ByteBuffer queries = input(dir);
    try (Opened opened = new Opened(dir, config(), true)) {
      long start = 0;
      for (int pass = 0; pass < passes; pass++) {
        start = System.nanoTime();
        for (queries.rewind(); queries.hasRemaining(); ) {
          long offset = queries.getLong();
          if (!lookup.finds(opened.log, offset, queries.getLong())) {
            throw new IllegalStateException("offset " + offset + " was not found");
          }
        }
      }
      return seconds(start);
    }
  }

  private double count(File dir) throws Exception {
    try (Opened opened = new Opened(dir, config(), true)) {
      long records = 0;
      for (var segment : opened.log.logSegments()) {
        for (var batch : segment.log().batches()) {
          records += batch.countOrNull();
        }
      }
      return records;
    }
  }

  private double recover(File dir) throws Exception {
    for (File file : dir.listFiles((folder, name) -> name.endsWith(".snapshot"))) {
      Files.delete(file.toPath());
    }
    long start = System.nanoTime();
    try (Opened opened = new Opened(dir, config(), false)) {
      return seconds(start);
    }
  }

  private double many(File dir, int segments) throws Exception {
    remove(dir);
    Map<String, String> config = config();
    config.put("segment.index.bytes", "4096");
    MemoryRecords batch = batches(dir).get(0);
    try (Opened opened = new Opened(dir, config, true)) {
      for (int i = 0; i < segments; i++) {
        batch.buffer().putLong(0, 0L);
        opened.log.appendAsLeader(batch, 0);
        opened.log.roll();
      }
      return opened.log.numberOfSegments();
    }
  }

  private double open(File dir) throws Exception {
    Map<String, String> config = config();
    config.put("segment.index.bytes", "4096");
    long start = System.nanoTime();
    try (Opened opened = new Opened(dir, config, true)) {
      return seconds(start);
    }
  }

  static double seconds(long start) {
    return (System.nanoTime() - start) / 1e9;
  }

  static void remove(File dir) throws IOException {
    if (!dir.exists()) {
      return;
    }
    try (Stream<Path> paths = Files.walk(dir.toPath())) {
      paths.sorted(Comparator.reverseOrder()).forEach(path -> {
        try {
          Files.delete(path);
        } catch (IOException error) {
          throw new UncheckedIOException(error);
        }
      });
    }
  }

  private Storage() {}
}
