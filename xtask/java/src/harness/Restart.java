package harness;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.stream.LongStream;
import java.util.zip.CRC32C;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.storage.internals.log.CleanerConfig;
import org.apache.kafka.storage.internals.log.LogCleaner;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogDirFailureChannel;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.apache.kafka.storage.log.metrics.BrokerTopicStats;

/**
 * Does the work of {@code xtask/peers/restart/main.rs} with Kafka's log manager, with the same
 * arguments and output. Batches come from the file {@code DIR/../input}.
 */
public final class Restart {
  private static final double MIB = 1 << 20;
  private static final int PRODUCERS = 4;
  private static final int RECOVERY_THREADS = 2;

  public static void main(String[] args) throws Exception {
    File dir = new File(args[1]);
    List<MemoryRecords> batches = Storage.batches(dir);
    loadClasses(new File(dir.getParentFile(), "warmup-0"), batches.get(0));
    KafkaScheduler scheduler = new KafkaScheduler(10);
    scheduler.startup();
    LogManager manager = new LogManager(List.of(dir), List.of(), resource -> new Properties(),
        new LogConfig(Map.of()), new CleanerConfig(false), RECOVERY_THREADS, Long.MAX_VALUE, 60_000,
        60_000, 300_000, 900_000, new ProducerStateManagerConfig(86_400_000, false), 600_000,
        scheduler, new BrokerTopicStats(), new LogDirFailureChannel(1), Time.SYSTEM, false, 30_000,
        LogCleaner::new);
    double before = readMib();
    long start = System.nanoTime();
    manager.startup(Set.of());
    double ms = Storage.seconds(start) * 1e3;
    String figures = args[0].equals("load") ? "\"ms\":" + ms : append(manager, batches, args);
    double read = readMib() - before;
    System.out.printf("{%s,\"read_mib\":%s,\"state\":%s}%n", figures, read, state(manager));
    System.out.flush();
    Runtime.getRuntime().halt(0);
  }

  /** Recovers a small log, as a broker does with its metadata log before it loads the others. */
  private static void loadClasses(File dir, MemoryRecords batch) throws IOException {
    for (int pass = 0; pass < 2; pass++) {
      try (var opened = new Storage.Opened(dir, Map.of(), false)) {
        new Writer(opened.log).append(batch, 0);
      }
    }
    Storage.remove(dir);
  }

  private static double readMib() throws IOException {
    String io = Files.readString(Path.of("/proc/self/io"));
    return Long.parseLong(io.split("read_bytes: ")[1].split("\n")[0]) / MIB;
  }

  private static String state(LogManager manager) throws IOException {
    long[] sums = new long[3];
    for (UnifiedLog log : manager.allLogs()) {
      log.updateHighWatermark(log.logEndOffset());
      sums[0] += log.logEndOffset();
      sums[1] += log.activeProducers().size();
      sums[2] += log.lastStableOffset();
    }
    return Arrays.toString(sums);
  }

  private static String append(LogManager manager, List<MemoryRecords> batches, String[] args)
      throws Exception {
    Writer[] writers = new Writer[Integer.parseInt(args[2])];
    double mib = Double.parseDouble(args[3]);
    double rate = Double.parseDouble(args[4]);
    for (int index = 0; index < writers.length; index++) {
      TopicPartition partition = new TopicPartition("events", index);
      writers[index] = new Writer(manager.getOrCreateLog(partition, Optional.empty()));
      writers[index].append(batches.get(0), 0);
      writers[index].append(batches.get(1), PRODUCERS);
    }
    LongStream.Builder latencies = LongStream.builder();
    double written = 0;
    long start = System.nanoTime();
    for (int turn = 0; written < mib; turn++) {
      while (written / rate > Storage.seconds(start)) {
        Thread.sleep(1);
      }
      MemoryRecords batch = batches.get(turn % batches.size());
      int producer = turn / writers.length % PRODUCERS;
      latencies.add(writers[turn % writers.length].append(batch, producer));
      written += batch.sizeInBytes() / MIB;
    }
    double speed = written / Storage.seconds(start);
    long[] sorted = latencies.build().sorted().toArray();
    int last = sorted.length - 1;
    Thread.sleep(1_000 * Long.parseLong(args[5]));
    for (Writer writer : writers) {
      writer.append(batches.get(0), 0);
    }
    return "\"mib_per_s\":%s,\"p999_us\":%s,\"max_ms\":%s"
        .formatted(speed, sorted[(int) (last * 999L / 1_000)] / 1e3, sorted[last] / 1e6);
  }

  /** A partition and its producers. */
  private record Writer(UnifiedLog log, int firstId, int[] sequences) {
    Writer(UnifiedLog log) {
      this(log, log.activeProducers().size(), new int[PRODUCERS + 1]);
    }

    /** Rewrites the header as the producer's next batch, and returns the append's nanoseconds. */
    long append(MemoryRecords batch, int producer) throws IOException {
      long now = System.currentTimeMillis();
      ByteBuffer bytes = batch.buffer();
      bytes.putLong(0, 0L).putShort(21, (short) (producer == PRODUCERS ? 0x10 : 0));
      bytes.putLong(27, now).putLong(35, now).putLong(43, firstId + producer);
      bytes.putShort(51, (short) 0).putInt(53, sequences[producer]);
      CRC32C crc = new CRC32C();
      crc.update(bytes.position(21));
      bytes.putInt(17, (int) crc.getValue());
      sequences[producer] += bytes.getInt(57);
      long start = System.nanoTime();
      log.appendAsLeader(batch, 0);
      return System.nanoTime() - start;
    }
  }

  private Restart() {}
}
