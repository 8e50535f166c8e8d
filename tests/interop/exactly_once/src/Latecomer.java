import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

/** Makes each kind of call after its transaction has timed out, aborts, and commits the next: BOOTSTRAP TOPIC. */
public class Latecomer {
    @SuppressWarnings("removal")
    public static void main(String[] arguments) throws Exception {
        var topic = arguments[1];
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0], "transactional.id", topic, "transaction.timeout.ms", 3000);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (var call : new String[] {"commit", "offsets", "send"}) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, "too late")).get();
                System.out.println("waiting");
                System.in.read();
                try {
                    if (call.equals("offsets")) {
                        var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(1));
                        producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata("group"));
                    } else if (call.equals("send")) {
                        producer.send(new ProducerRecord<>(topic, "too late"));
                    }
                    producer.commitTransaction();
                } catch (KafkaException expected) {
                    producer.abortTransaction();
                }
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, call));
                producer.commitTransaction();
            }
        }
    }
}
