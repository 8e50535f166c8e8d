import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends records to partition 0 at a steady rate, and prints when each was acknowledged (ns) and its offset. */
final class SteadyProducer {
    /** Arguments: BOOTSTRAP TOPIC COUNT RATE_PER_S. */
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        int count = Integer.parseInt(arguments[2]);
        long intervalNs = TimeUnit.SECONDS.toNanos(1) / Integer.parseInt(arguments[3]);
        long[] times = new long[count];
        long[] offsets = new long[count];
        AtomicReference<Exception> failure = new AtomicReference<>();
        // With several leader changes a second, the client's growing backoff for metadata pauses its sends, too.
        Map<String, Object> settings =
                Map.of("bootstrap.servers", arguments[0], "linger.ms", 0, "retry.backoff.max.ms", 100);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, 0, null, "opens the connections")).get();
            long began = System.nanoTime();
            for (int i = 0; i < count; i++) {
                for (long early; (early = began + i * intervalNs - System.nanoTime()) > 0; ) {
                    LockSupport.parkNanos(early);
                }
                int number = i;
                producer.send(new ProducerRecord<>(topic, 0, null, Integer.toString(i)), (stored, error) -> {
                    if (error != null) {
                        failure.set(error);
                        return;
                    }
                    times[number] = System.nanoTime();
                    offsets[number] = stored.offset();
                });
            }
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        var printed = new StringBuilder();
        for (int i = 0; i < count; i++) {
            printed.append(times[i]).append(' ').append(offsets[i]).append('\n');
        }
        System.out.print(printed);
    }
}
