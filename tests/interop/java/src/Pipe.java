import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Lines into a topic, or a topic into lines, with the client's own defaults. See {@code compat/rotation.py}. */
final class Pipe {
    private Pipe() {}

    static void produce(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            new BufferedReader(new InputStreamReader(System.in)).lines()
                    .forEach(line -> producer.send(new ProducerRecord<>(topic, line), (stored, error) -> {
                        if (error != null) {
                            System.err.println(error);
                            Runtime.getRuntime().halt(1);
                        }
                    }));
        }
    }

    static void consume(String bootstrap, String topic) {
        Map<String, Object> settings =
                new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest"));
        if (System.getenv().getOrDefault("PIPE_OPTIONS", "").contains("consumer")) {
            settings.put("group.protocol", "consumer");
        }
        if (System.getenv().getOrDefault("PIPE_OPTIONS", "").contains("rack")) {
            settings.putAll(Map.of("client.rack", "b", "isolation.level", "read_committed"));
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(record.value()));
        }
    }

    /** See {@code compat/follow.py}. */
    static void follow(String bootstrap, String cursor) {
        String[] parts = cursor.split(":");
        TopicPartition partition = new TopicPartition(parts[0], 0);
        Map<String, Object> settings =
                Map.of("bootstrap.servers", bootstrap, "isolation.level", parts[2], "enable.auto.commit", false);
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(List.of(partition));
        consumer.seek(partition, Long.parseLong(parts[1]));

        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                String value = record.value() == null ? "" : HexFormat.of().formatHex(record.value());
                System.out.println(cursor + " " + record.offset() + " " + value);
            }
            System.out.println(cursor + " at " + consumer.position(partition));
        }
    }
}
