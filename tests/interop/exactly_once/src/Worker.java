import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The twin of {@code group_worker.py}: BOOTSTRAP TOPIC GROUP NAME LIBRARY [OPTION...]. */
public class Worker {
    public static void main(String[] arguments) {
        String topic = arguments[1];
        List<String> options = List.of(arguments).subList(5, arguments.length);
        boolean isManual = options.contains("manual");
        boolean isTransactional = options.contains("transactional");
        Map<String, Object> reading = new HashMap<>(Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[2], "client.id", arguments[3],
            "auto.offset.reset", "earliest", "enable.auto.commit", !isManual && !isTransactional,
            "auto.commit.interval.ms", 300));
        reading.putAll(options.contains("consumer")
            ? Map.of("group.protocol", "consumer") : Map.of("heartbeat.interval.ms", 1000));
        if (options.contains("cooperative")) {
            reading.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        }
        if (options.contains("static")) {
            reading.put("group.instance.id", arguments[3]);
        }
        Map<String, Object> writing =
            Map.of("bootstrap.servers", arguments[0], "transactional.id", arguments[2] + arguments[3]);
        try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
            if (isTransactional) {
                producer.initTransactions();
            }
            consumer.subscribe(List.of(topic));
            // A cooperative member keeps its positions in a rebalance, so it must repeat a commit that was refused.
            boolean isCommitDue = false;
            while (true) {
                var records = poll(consumer);
                isCommitDue |= isManual && !records.isEmpty();
                records.forEach(each -> System.out.println(each.partition() + " " + each.offset()));
                try {
                    if (isTransactional && !records.isEmpty()) {
                        producer.beginTransaction();
                        records.forEach(each -> producer.send(new ProducerRecord<>(topic + "-out", each.value())));
                        producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                        producer.commitTransaction();
                    } else if (isCommitDue) {
                        consumer.commitSync();
                        isCommitDue = false;
                    }
                } catch (CommitFailedException | RebalanceInProgressException error) {
                    if (isTransactional) {
                        producer.abortTransaction();
                        consumer.committed(consumer.assignment())
                            .forEach((where, at) -> seekIfAssigned(consumer, where, at == null ? 0 : at.offset()));
                    }
                }
            }
        }
    }

    /**
     * In 4.4.0, the consumer protocol's background thread can drop a removed member's partitions while poll collects
     * their records. The member then joins again, and reads them from the group's offsets.
     */
    static ConsumerRecords<String, String> poll(KafkaConsumer<String, String> consumer) {
        try {
            return consumer.poll(Duration.ofMillis(100));
        } catch (IllegalStateException error) {
            boolean wasCollecting =
                Arrays.stream(error.getStackTrace()).anyMatch(frame -> frame.getClassName().endsWith(".FetchCollector"));
            if (!wasCollecting || !error.getMessage().startsWith("No current assignment")) {
                throw error;
            }

            error.printStackTrace();
            return ConsumerRecords.empty();
        }
    }

    /** With the consumer protocol, a member can lose a partition between two polls. */
    static void seekIfAssigned(KafkaConsumer<?, ?> consumer, TopicPartition partition, long offset) {
        try {
            consumer.seek(partition, offset);
        } catch (IllegalStateException error) {
            if (consumer.assignment().contains(partition)) {
                throw error;
            }
        }
    }
}
