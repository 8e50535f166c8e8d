import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * The load of benchmarks/queues.py. Each line of input starts one measurement:
 * BOOTSTRAP TOPIC RECORDS MEMBERS MODE PER_POLL BYTES MS.
 * A new group reads the topic from its start, and accepts each record. The number of acknowledgements that the broker
 * has confirmed is printed twice: once all members are reading, and after MS milliseconds (or earlier, if the topic
 * is about to run out).
 */
public class QueueLoad {
    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) turn(line.split(" "));
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static void turn(String[] words) throws Exception {
        String group = "benchmark-" + System.nanoTime();
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", words[0]))) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(earliest))).all().get();
        }
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", words[0], "group.id", group, "share.acquire.mode", words[4], "max.poll.records", words[5],
            "fetch.max.bytes", words[6]);
        int count = Integer.parseInt(words[3]);
        var working = new CountDownLatch(count);
        var confirmed = new AtomicLong();
        var isOver = new AtomicBoolean();
        List<Thread> members = new ArrayList<>();
        for (int each = 0; each < count; each++) members.add(new Thread(() -> work(settings, words[1], working, confirmed, isOver)));
        members.forEach(Thread::start);
        if (!working.await(60, TimeUnit.SECONDS)) fail(new IllegalStateException("some members got no records"));
        long before = confirmed.get();
        System.out.println(before);
        while (confirmed.get() == before) Thread.sleep(1);
        long endNs = System.nanoTime() + Long.parseLong(words[7]) * 1_000_000;
        do Thread.sleep(10); while (System.nanoTime() < endNs && confirmed.get() < Long.parseLong(words[2]) * 0.95);
        System.out.println(confirmed.get());
        isOver.set(true);
        for (Thread member : members) member.join();
        System.out.println(confirmed.get());
    }

    static void work(Map<String, Object> settings, String topic, CountDownLatch working, AtomicLong confirmed, AtomicBoolean isOver) {
        try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                if (error != null && !isOver.get()) fail(error);
                offsets.values().forEach(each -> confirmed.addAndGet(each.size()));
            });
            consumer.subscribe(List.of(topic));
            while (consumer.poll(Duration.ofMillis(100)).isEmpty()) continue;
            consumer.commitSync();
            working.countDown();
            working.await();
            while (!isOver.get()) consumer.poll(Duration.ofMillis(100));
        } catch (InterruptedException error) {
            fail(error);
        }
    }
}
