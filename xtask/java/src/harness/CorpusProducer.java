package harness;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Produces the benchmark corpus with acks=1. Kafka's ProducerPerformance sends no keys or headers.
 *
 * <p>Arguments: bootstrap address, topic, corpus file, record count, records per second (0 for no
 * limit). Prints the records per second and the p99 latency in ms, without the first quarter.
 */
public final class CorpusProducer {
    private record Event(byte[] key, byte[] value, List<Header> headers) {
        /** Parses a key, a value, and the names and values of two headers, separated by tabs. */
        static Event parse(String line) {
            String[] fields = line.split("\t");
            List<Header> headers = List.of(
                new RecordHeader(fields[2], fields[3].getBytes(UTF_8)),
                new RecordHeader(fields[4], fields[5].getBytes(UTF_8)));
            return new Event(fields[0].getBytes(UTF_8), fields[1].getBytes(UTF_8), headers);
        }
    }

    public static void main(String[] args) throws Exception {
        List<Event> events = Files.readAllLines(Path.of(args[2])).stream().map(Event::parse).toList();
        int count = Integer.parseInt(args[3]);
        double rate = Double.parseDouble(args[4]);
        long[] acknowledged = new long[count];
        long[] latency = new long[count];
        AtomicReference<Exception> failure = new AtomicReference<>();
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "acks", "1");
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(args[1]);
            long start = System.nanoTime();
            for (int i = 0; i < count; i++) {
                if (rate > 0) {
                    LockSupport.parkNanos(start + (long) (i * 1e9 / rate) - System.nanoTime());
                }
                int index = i;
                Event event = events.get(i % events.size());
                long sent = System.nanoTime();
                producer.send(new ProducerRecord<>(args[1], 0, event.key, event.value, event.headers), (metadata, error) -> {
                    acknowledged[index] = System.nanoTime();
                    latency[index] = acknowledged[index] - sent;
                    failure.compareAndSet(null, error);
                });
            }
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        int warmup = count / 4;
        long[] steady = Arrays.stream(latency, warmup, count).sorted().toArray();
        double perSecond = steady.length * 1e9 / (acknowledged[count - 1] - acknowledged[warmup]);
        System.out.println(perSecond + " " + steady[(int) (steady.length * 0.99)] / 1e6);
    }
}
