import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copy BOOTSTRAP VALUE: copies "input" to "output" exactly once. It fails once at VALUE, and resumes from its checkpoint. */
public class Copy {
    private static volatile boolean hasFailed;

    public static void main(String[] arguments) throws Exception {
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(arguments[0])
                .setTopics("input")
                .setGroupId("flink")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();

        var output = KafkaRecordSerializationSchema.<String>builder()
                .setTopic("output")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build();
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setRecordSerializer(output)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("flink")
                .setProperty("transaction.timeout.ms", "600000")
                .build();

        var settings = Configuration.fromMap(Map.of(
                "execution.checkpointing.interval", "500 ms",
                "jobmanager.bind-host", "127.0.0.1",
                "rest.bind-address", "127.0.0.1"));
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input")
                .map(value -> failOnce(value, arguments[1]))
                .sinkTo(sink);
        environment.execute();
    }

    private static String failOnce(String value, String fatal) {
        if (value.equals(fatal) && !hasFailed) {
            hasFailed = true;
            throw new IllegalStateException("the planned failure");
        }
        return value;
    }
}
