import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts an image with one of Testcontainers' Kafka classes, stores a record, and prints it: IMAGE NETWORK CLASS. */
public class RoundTrip {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]);
        var asApache = image.asCompatibleSubstituteFor("apache/kafka");
        var asConfluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        var network = arguments[1];

        switch (arguments[2]) {
            case "apache" -> {
                try (var kafka = new KafkaContainer(asApache).withNetworkMode(network)) {
                    kafka.start();
                    storeAndPrint(kafka.getBootstrapServers());
                }
            }
            case "confluent" -> {
                try (var kafka = new ConfluentKafkaContainer(asConfluent).withNetworkMode(network)) {
                    kafka.start();
                    storeAndPrint(kafka.getBootstrapServers());
                }
            }
            case "deprecated", "deprecated-kraft" -> {
                try (var kafka = new org.testcontainers.containers.KafkaContainer(asConfluent).withNetworkMode(network)) {
                    if (arguments[2].endsWith("kraft")) {
                        kafka.withKraft();
                    }
                    kafka.start();
                    storeAndPrint(kafka.getBootstrapServers());
                }
            }
            default -> throw new IllegalArgumentException(arguments[2]);
        }
    }

    static void storeAndPrint(String servers) throws Exception {
        Map<String, Object> toSend = Map.of("bootstrap.servers", servers);
        try (var producer = new KafkaProducer<>(toSend, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("greetings", "hello")).get();
        }

        Map<String, Object> toRead = Map.of("bootstrap.servers", servers, "group.id", "readers", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(toRead, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("greetings"));
            consumer.poll(Duration.ofSeconds(60)).forEach(record -> System.out.println(record.value()));
        }
    }
}
