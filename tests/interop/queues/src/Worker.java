import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Does what each record's key says, until it is killed: BOOTSTRAP TOPIC GROUP MODE. It prints each delivery. */
public class Worker {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[2], "share.acquire.mode", arguments[3],
            "share.acknowledgement.mode", "explicit", "max.poll.records", 7);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.setAcknowledgementCommitCallback((offsets, error) -> {
            if (error != null) System.out.println("error " + error);
        });
        consumer.subscribe(List.of(arguments[1]));
        Set<String> renewed = new HashSet<>();
        for (int round = 0; ; round++) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(200))) {
                int count = record.deliveryCount().orElseThrow();
                if (renewed.remove(record.value())) {
                    consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                    continue;
                }
                System.out.println(record.value() + " " + count);
                if (record.key().equals("renew")) renewed.add(record.value());
                consumer.acknowledge(record, switch (record.key()) {
                    case "reject" -> AcknowledgeType.REJECT;
                    case "poison" -> AcknowledgeType.RELEASE;
                    case "retry" -> count == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                    case "renew" -> AcknowledgeType.RENEW;
                    default -> AcknowledgeType.ACCEPT;
                });
            }
            if (round % 2 == 1) continue;  // the acknowledgements go with the next fetch

            // In 4.4.0, commitSync overlooks renewals unless the last node to respond had one. No poll returns records after that.
            if (renewed.isEmpty()) consumer.commitSync();
            else consumer.commitAsync();
        }
    }
}
