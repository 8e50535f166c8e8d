"""What Kafka and Redpanda log once they serve. Testcontainers and many scripts wait for one of these texts."""

#: ``{id}`` stands for the node's id.
KAFKAS = (
    "Awaiting socket connections on its listeners.",
    "[KafkaServer id={id}] started (kafka.server.KafkaServer)",
    "[BrokerLifecycleManager id={id}] Transitioning from RECOVERY to RUNNING",
    "[BrokerServer id={id}] Transition from STARTING to STARTED",
    "[KafkaRaftServer nodeId={id}] Kafka Server started",
)
REDPANDAS = ("Started Kafka API server", "Successfully started Redpanda!")
