import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Copies one topic to another until it is killed, and aborts every third transaction: BOOTSTRAP FROM TO PROTOCOL. */
public class Copier {
    public static void main(String[] arguments) {
        Map<String, Object> reading = new HashMap<>(Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[2], "group.protocol", arguments[3],
            "isolation.level", "read_committed", "enable.auto.commit", false, "auto.offset.reset", "earliest",
            "max.poll.records", 20));
        if (arguments[3].equals("classic")) {
            reading.putAll(Map.of("session.timeout.ms", 6000, "heartbeat.interval.ms", 1000));
        }
        Map<String, Object> writing = Map.of("bootstrap.servers", arguments[0], "transactional.id", arguments[2]);
        try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            consumer.subscribe(List.of(arguments[1]));
            for (int count = 1; ; ) {
                var records = Worker.poll(consumer);
                if (records.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                records.forEach(each -> producer.send(new ProducerRecord<>(arguments[2], each.key(), each.value())));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                if (count++ % 3 != 0) {
                    producer.commitTransaction();
                    continue;
                }
                producer.flush();
                producer.abortTransaction();
                records.partitions().forEach(each -> Worker.seekIfAssigned(consumer, each, records.records(each).get(0).offset()));
            }
        }
    }
}
