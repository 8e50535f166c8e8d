import static org.apache.kafka.common.config.ConfigResource.Type.BROKER;
import static org.apache.kafka.common.config.ConfigResource.Type.TOPIC;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterConfigOp.OpType;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.QuorumInfo;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.ClassicGroupState;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.SecurityDisabledException;
import org.apache.kafka.common.quota.ClientQuotaFilter;

/** The admin calls, in order. Each fails if its result is wrong. */
final class AdminCalls {
    /** A value for a broker limit that doesn't affect the other programs. */
    private static final String HUGE = String.valueOf(1L << 50);

    private final Client client;
    private final Admin admin;
    private final String topic;
    private final String group;
    private final String other = Client.newName("made");
    private final TopicPartition partition;
    private final List<Integer> nodes;
    private final String node;

    /** The topic has one partition with records, the group a committed offset and no members. */
    AdminCalls(Client client, String topic, String group) throws Exception {
        this.client = client;
        this.admin = client.admin;
        this.topic = topic;
        this.group = group;
        this.partition = new TopicPartition(topic, 0);
        this.nodes = Client.wait(admin.describeCluster().nodes()).stream().map(Node::id).sorted().toList();
        this.node = String.valueOf(nodes.get(0));
    }

    Map<String, Callable<?>> inOrder() {
        Map<String, Callable<?>> calls = new LinkedHashMap<>();
        calls.put("createTopics", this::create);
        calls.put("listTopics", () -> holds(Client.wait(admin.listTopics().names()).contains(other), "the topic"));
        calls.put("createPartitions", () -> holds(createPartitions() == 3, "three partitions"));
        calls.put("describeTopics", this::describeTopics);
        calls.put("listOffsets", () -> holds(new Offsets(client, topic).end() == 20, "20 as the end"));
        calls.put("describeConfigs", () -> holds(config(TOPIC, topic, "cleanup.policy").equals("delete"), "delete"));
        calls.put("describeConfigs of a broker", () -> config(BROKER, node, "log.retention.ms"));
        calls.put("incrementalAlterConfigs", this::alterConfigs);
        calls.put("incrementalAlterConfigs of a broker", this::alterConfigsOfABroker);
        calls.put("listConfigResources", () -> holds(Client.wait(admin.listConfigResources().all()).containsAll(
            List.of(new ConfigResource(TOPIC, topic), new ConfigResource(BROKER, node))), "topic and broker"));
        calls.put("listGroups", () -> holds(Client.wait(admin.listGroups().all()).stream()
            .anyMatch(each -> each.groupId().equals(group)), "the group among those listed"));
        calls.put("describeConsumerGroups", () -> holds(Client.wait(
            admin.describeConsumerGroups(List.of(group)).all()).get(group).members().isEmpty(), "no members"));
        calls.put("describeClassicGroups", () -> holds(Client.wait(admin.describeClassicGroups(List.of(group)).all())
            .get(group).state() == ClassicGroupState.EMPTY, "the state Empty"));
        calls.put("listConsumerGroupOffsets", () -> holds(client.committed(group, topic) == 20, "the offset"));
        calls.put("alterConsumerGroupOffsets", this::alterOffsets);
        calls.put("deleteConsumerGroupOffsets", this::deleteOffsets);
        calls.put("deleteConsumerGroups", this::deleteGroup);
        calls.put("deleteRecords", this::deleteRecords);
        calls.put("describeLogDirs", this::describeLogDirs);
        calls.put("describeMetadataQuorum", this::describeMetadataQuorum);
        calls.put("describeProducers", () -> holds(!Client.wait(admin.describeProducers(List.of(partition)).all())
            .get(partition).activeProducers().isEmpty(), "the producers of the partition"));
        calls.put("listPartitionReassignments", () -> holds(Client.wait(
            admin.listPartitionReassignments().reassignments()).isEmpty(), "none"));
        calls.put("describeAcls", this::describeAcls);
        calls.put("describeClientQuotas", () -> Client.wait(
            admin.describeClientQuotas(ClientQuotaFilter.all()).entities()));
        calls.put("describeUserScramCredentials", () -> Client.wait(
            admin.describeUserScramCredentials().all()));
        calls.put("describeFeatures", () -> holds(Client.wait(admin.describeFeatures().featureMetadata())
            .finalizedFeatures().get("metadata.version").maxVersionLevel() > 0, "a level of metadata.version"));
        calls.put("deleteTopics by id", this::deleteTopicById);
        calls.put("deleteTopics", this::deleteTopic);
        return calls;
    }

    private static Object holds(boolean condition, String missing) {
        Missing.require(condition, missing);
        return null;
    }

    private Object create() throws Exception {
        client.createTopic(other, 1);
        return null;
    }

    private int createPartitions() throws Exception {
        Client.wait(admin.createPartitions(Map.of(other, NewPartitions.increaseTo(3))).all());
        return Client.wait(admin.describeTopics(List.of(other)).allTopicNames()).get(other).partitions().size();
    }

    private String config(ConfigResource.Type type, String name, String key) throws Exception {
        ConfigResource resource = new ConfigResource(type, name);
        ConfigEntry entry = Client.wait(admin.describeConfigs(List.of(resource)).all()).get(resource).get(key);
        Missing.require(entry != null, key);
        return entry.value();
    }

    private Object describeTopics() throws Exception {
        var found = Client.wait(admin.describeTopics(List.of(topic)).allTopicNames()).get(topic).partitions().get(0);
        return holds(nodes.contains(found.leader().id()) && found.replicas().equals(List.of(found.leader()))
            && found.isr().equals(found.replicas()), "a leader that is the only replica");
    }

    private void alter(ConfigResource.Type type, String name, String key, OpType operation, String value, String after)
            throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(key, value), operation);
        Client.wait(admin.incrementalAlterConfigs(Map.of(new ConfigResource(type, name), List.of(change))).all());
        String found = config(type, name, key);
        Missing.require(found.equals(after), after + " after " + operation + " of " + key + ", not " + found);
    }

    private Object alterConfigs() throws Exception {
        String before = config(TOPIC, topic, "retention.ms");
        alter(TOPIC, topic, "retention.ms", OpType.SET, "7000000", "7000000");
        alter(TOPIC, topic, "retention.ms", OpType.DELETE, null, before);
        alter(TOPIC, topic, "cleanup.policy", OpType.APPEND, "compact", "delete,compact");
        alter(TOPIC, topic, "cleanup.policy", OpType.SUBTRACT, "compact", "delete");
        return null;
    }

    private Object alterConfigsOfABroker() throws Exception {
        String before = config(BROKER, node, "log.roll.ms");
        alter(BROKER, node, "log.roll.ms", OpType.SET, HUGE, HUGE);
        alter(BROKER, node, "log.roll.ms", OpType.DELETE, null, before);
        return null;
    }

    private Object alterOffsets() throws Exception {
        Client.wait(admin.alterConsumerGroupOffsets(group, Map.of(partition, new OffsetAndMetadata(7, "note"))).all());
        return holds(client.committed(group, topic) == 7, "the altered offset");
    }

    private Object deleteOffsets() throws Exception {
        Client.wait(admin.deleteConsumerGroupOffsets(group, Set.of(partition)).all());
        var left = Client.wait(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata());
        return holds(left.get(partition) == null, "no committed offset");
    }

    private Object deleteGroup() throws Exception {
        Client.wait(admin.deleteConsumerGroups(List.of(group)).all());
        return holds(Client.wait(admin.listGroups().all()).stream().noneMatch(each -> each.groupId().equals(group)),
            "a deleted group");
    }

    private Object describeMetadataQuorum() throws Exception {
        var quorum = Client.wait(admin.describeMetadataQuorum().quorumInfo());
        var voters = quorum.voters().stream().map(QuorumInfo.ReplicaState::replicaId).sorted().toList();
        return holds(voters.containsAll(nodes) && voters.contains(quorum.leaderId()) && quorum.highWatermark() > 0,
            "all brokers among the voters, and a leader");
    }

    private Object deleteTopic() throws Exception {
        Client.wait(admin.deleteTopics(List.of(topic)).all());
        return holds(!Client.wait(admin.listTopics().names()).contains(topic), "a deleted topic");
    }

    private Object deleteRecords() throws Exception {
        Client.wait(admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(5))).all());
        return holds(new Offsets(client, topic).first() == 5, "5 as the first offset");
    }

    private Object describeLogDirs() throws Exception {
        var folders = Client.wait(admin.describeLogDirs(nodes).allDescriptions()).values().stream();
        return holds(folders.flatMap(each -> each.values().stream()).anyMatch(each -> each.replicaInfos().containsKey(partition)
            && each.replicaInfos().get(partition).size() > 0), "the size of the log");
    }

    private Object deleteTopicById() throws Exception {
        Uuid id = Client.wait(admin.describeTopics(List.of(other)).allTopicNames()).get(other).topicId();
        Client.wait(admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds());
        Client.wait(admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all());
        return holds(!Client.wait(admin.listTopics().names()).contains(other), "a deleted topic");
    }

    private Object describeAcls() throws Exception {
        try {
            return Client.wait(admin.describeAcls(AclBindingFilter.ANY).values());
        } catch (ExecutionException error) {
            // What Kafka answers without an authorizer.
            return holds(error.getCause() instanceof SecurityDisabledException, String.valueOf(error.getCause()));
        }
    }
}
