import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The kafka-clients commands that need a group, transaction or share coordinator. */
class Coordinated {
    /** The time within which an unsupported client must fail: half of the default API timeout. */
    static final Duration PROMPTLY = Duration.ofSeconds(30);

    static void member(String group, String topic) {
        var stdinClosed = new FutureTask<>(System.in::readAllBytes);
        Thread reader = new Thread(stdinClosed);
        reader.setDaemon(true);
        reader.start();
        try (var consumer = Client.consumer("group.id", group, "auto.offset.reset", "earliest",
                "isolation.level", "read_committed", "heartbeat.interval.ms", "500",
                "enable.auto.commit", "true", "auto.commit.interval.ms", "500")) {
            consumer.subscribe(List.of(topic));
            while (!stdinClosed.isDone()) {
                consumer.poll(Duration.ofMillis(200)).forEach(r -> System.out.println(r.partition() + " " + r.value()));
            }
        }
    }

    static void transact(String topic) throws Exception {
        Properties settings = Client.settings("none");
        settings.put("transactional.id", topic);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int value = 0; value < 3; value++) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, 0, null, "" + value)).get();
                if (value == 1) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
        }
    }

    static void consumerProtocol(String topic) {
        try (var consumer = Client.consumer("group.id", topic, "group.protocol", "consumer")) {
            consumer.subscribe(List.of(topic));
            consumer.poll(PROMPTLY);
        }
    }

    static void share(String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", Client.bootstrap, "group.id", topic);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            // The share consumer throws a background error only when a poll times out.
            for (int second = 0; second < PROMPTLY.toSeconds(); second++) {
                consumer.poll(Duration.ofSeconds(1));
            }
        }
    }

    /** Prints the error of each client that fails promptly. */
    static void unsupported(String topic) {
        Map<String, Client.Check> clients = Map.of("KIP-848 consumer", Coordinated::consumerProtocol,
                "transactional producer", Coordinated::transact, "share consumer", Coordinated::share);
        clients.forEach((name, client) -> {
            long began = System.nanoTime();
            try {
                client.run(topic);
                System.out.println(name + ": no error");
            } catch (Exception error) {
                Duration took = Duration.ofNanos(System.nanoTime() - began);
                System.out.println(name + ": " + (took.compareTo(PROMPTLY) < 0 ? error : "failed only after " + took));
            }
        });
    }
}
