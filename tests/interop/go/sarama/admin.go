package main

import (
	"compat/scenarios"
	"errors"
	"slices"
	"strconv"

	"github.com/IBM/sarama"
)

type adminCalls struct {
	*client
	topic, group, other string
}

func (c *client) AdminCalls(topic, group string) []scenarios.Call {
	a := &adminCalls{c, topic, group, scenarios.NewName("made")}
	return []scenarios.Call{
		{Name: "CreateTopic", Make: func() { c.CreateTopic(a.other, 1) }},
		{Name: "ListTopics", Make: func() {
			_, isThere := scenarios.Got(a.admin.ListTopics())[a.other]
			scenarios.Require(isThere, "the topic among those listed")
		}},
		{Name: "CreatePartitions", Make: a.createPartitions},
		{Name: "DescribeTopics", Make: a.describeTopics},
		{Name: "ListOffsets", Make: func() {
			scenarios.Require(a.offset(topic, sarama.OffsetNewest) == 20, "20 as the end")
		}},
		{Name: "DescribeConfig", Make: func() {
			scenarios.Require(a.config(sarama.TopicResource, topic, "cleanup.policy") == "delete", "the value delete")
		}},
		{Name: "DescribeConfig of a broker", Make: a.describeConfigOfABroker},
		{Name: "IncrementalAlterConfig", Make: a.incrementalAlterConfig},
		{Name: "IncrementalAlterConfig of a broker", Make: a.incrementalAlterConfigOfABroker},
		{Name: "AlterConfig", Make: a.alterConfig},
		{Name: "ListConsumerGroups", Make: func() {
			_, isThere := scenarios.Got(a.admin.ListConsumerGroups())[group]
			scenarios.Require(isThere, "the group among those listed")
		}},
		{Name: "DescribeConsumerGroups", Make: func() {
			state := scenarios.Got(a.admin.DescribeConsumerGroups([]string{group}))[0].State
			scenarios.Require(state == "Empty", "state Empty, not %s", state)
		}},
		{Name: "ListConsumerGroupOffsets", Make: func() {
			scenarios.Require(a.committed(group, topic) == 20, "20 as the committed offset")
		}},
		{Name: "AlterConsumerGroupOffsets", Make: a.alterConsumerGroupOffsets},
		{Name: "DeleteConsumerGroupOffset", Make: func() { scenarios.Must(a.admin.DeleteConsumerGroupOffset(group, topic, 0)) }},
		{Name: "DeleteConsumerGroup", Make: func() {
			scenarios.Must(a.admin.DeleteConsumerGroup(group))
			_, isThere := scenarios.Got(a.admin.ListConsumerGroups())[group]
			scenarios.Require(!isThere, "a deleted group")
		}},
		{Name: "DeleteRecords", Make: func() {
			scenarios.Must(a.admin.DeleteRecords(topic, map[int32]int64{0: 5}))
			first := a.offset(topic, sarama.OffsetOldest)
			scenarios.Require(first == 5, "5 as the first offset, not %d", first)
		}},
		{Name: "DescribeLogDirs", Make: a.describeLogDirs},
		{Name: "ListPartitionReassignments", Make: func() {
			scenarios.Got(a.admin.ListPartitionReassignments(topic, []int32{0}))
		}},
		{Name: "ListAcls", Make: a.listAcls},
		{Name: "DescribeClientQuotas", Make: func() { scenarios.Got(a.admin.DescribeClientQuotas(nil, false)) }},
		{Name: "DescribeUserScramCredentials", Make: func() { scenarios.Got(a.admin.DescribeUserScramCredentials(nil)) }},
		{Name: "DeleteTopic", Make: func() {
			scenarios.Must(a.admin.DeleteTopic(a.other))
			scenarios.Must(a.admin.DeleteTopic(topic))
			_, isThere := scenarios.Got(a.admin.ListTopics())[topic]
			scenarios.Require(!isThere, "a deleted topic")
		}},
	}
}

func (a *adminCalls) createPartitions() {
	scenarios.Must(a.admin.CreatePartitions(a.other, 3, nil, false))
	found := len(scenarios.Got(a.admin.DescribeTopics([]string{a.other}))[0].Partitions)
	scenarios.Require(found == 3, "three partitions, not %d", found)
}

func (a *adminCalls) config(resource sarama.ConfigResourceType, name, key string) string {
	entries := scenarios.Got(a.admin.DescribeConfig(sarama.ConfigResource{Type: resource, Name: name}))
	at := slices.IndexFunc(entries, func(each sarama.ConfigEntry) bool { return each.Name == key })
	scenarios.Require(at >= 0, "%s", key)
	return entries[at].Value
}

func (a *adminCalls) describeTopics() {
	found := scenarios.Got(a.admin.DescribeTopics([]string{a.topic}))[0].Partitions[0]
	isWhole := slices.Contains(a.brokers(), found.Leader) && slices.Equal(found.Replicas, []int32{found.Leader})
	scenarios.Require(isWhole, "a leader that is the only replica")
}

func (a *adminCalls) brokers() []int32 {
	brokers, _, err := a.admin.DescribeCluster()
	scenarios.Must(err)
	ids := make([]int32, len(brokers))
	for i, broker := range brokers {
		ids[i] = broker.ID()
	}
	return ids
}

func (a *adminCalls) describeConfigOfABroker() {
	a.config(sarama.BrokerResource, strconv.Itoa(int(slices.Min(a.brokers()))), "log.retention.ms")
}

func (a *adminCalls) alter(
	resource sarama.ConfigResourceType, name, key string, operation sarama.IncrementalAlterConfigsOperation, value, after string,
) {
	change := map[string]sarama.IncrementalAlterConfigsEntry{key: {Operation: operation, Value: &value}}
	scenarios.Must(a.admin.IncrementalAlterConfig(resource, name, change, false))
	found := a.config(resource, name, key)
	scenarios.Require(found == after, "%s after operation %d on %s, not %s", after, operation, key, found)
}

func (a *adminCalls) incrementalAlterConfig() {
	before := a.config(sarama.TopicResource, a.topic, "retention.ms")
	a.alter(sarama.TopicResource, a.topic, "retention.ms", sarama.IncrementalAlterConfigsOperationSet, "7000000", "7000000")
	a.alter(sarama.TopicResource, a.topic, "retention.ms", sarama.IncrementalAlterConfigsOperationDelete, "", before)
	a.alter(
		sarama.TopicResource, a.topic, "cleanup.policy", sarama.IncrementalAlterConfigsOperationAppend, "compact", "delete,compact",
	)
	a.alter(sarama.TopicResource, a.topic, "cleanup.policy", sarama.IncrementalAlterConfigsOperationSubtract, "compact", "delete")
}

// incrementalAlterConfigOfABroker sets a limit so high that it has no effect on what other programs do there.
func (a *adminCalls) incrementalAlterConfigOfABroker() {
	const key, huge = "log.cleaner.min.compaction.lag.ms", "1125899906842624"
	broker := strconv.Itoa(int(slices.Min(a.brokers())))
	before := a.config(sarama.BrokerResource, broker, key)
	a.alter(sarama.BrokerResource, broker, key, sarama.IncrementalAlterConfigsOperationSet, huge, huge)
	a.alter(sarama.BrokerResource, broker, key, sarama.IncrementalAlterConfigsOperationDelete, "", before)
}

func (a *adminCalls) alterConfig() {
	value := "8000000"
	scenarios.Must(a.admin.AlterConfig(sarama.TopicResource, a.topic, map[string]*string{"retention.ms": &value}, false))
	scenarios.Require(a.config(sarama.TopicResource, a.topic, "retention.ms") == value, "the altered value")
}

func (a *adminCalls) alterConsumerGroupOffsets() {
	offsets := map[string]map[int32]sarama.OffsetAndMetadata{a.topic: {0: {Offset: 7, LeaderEpoch: -1}}}
	scenarios.Got(a.admin.AlterConsumerGroupOffsets(a.group, offsets, nil))
	scenarios.Require(a.committed(a.group, a.topic) == 7, "the altered offset")
}

func (a *adminCalls) describeLogDirs() {
	for _, folders := range scenarios.Got(a.admin.DescribeLogDirs(a.brokers())) {
		for _, folder := range folders {
			for _, topic := range folder.Topics {
				if topic.Topic == a.topic {
					scenarios.Require(topic.Partitions[0].Size > 0, "the size of the log")
					return
				}
			}
		}
	}
	panic(scenarios.Missing("the log of the topic"))
}

// listAcls accepts the response that Kafka gives without an authorizer.
func (a *adminCalls) listAcls() {
	anything := sarama.AclFilter{
		ResourceType:              sarama.AclResourceAny,
		ResourcePatternTypeFilter: sarama.AclPatternAny,
		Operation:                 sarama.AclOperationAny,
		PermissionType:            sarama.AclPermissionAny,
	}
	_, err := a.admin.ListAcls(anything)
	scenarios.Require(err == nil || errors.Is(err, sarama.ErrSecurityDisabled), "SECURITY_DISABLED, not %v", err)
}
