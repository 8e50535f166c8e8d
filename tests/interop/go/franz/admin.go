package main

import (
	"compat/scenarios"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// adminCalls use kadm, or kmsg where kadm has no such call.
type adminCalls struct {
	kafka               *kgo.Client
	admin               *kadm.Client
	topic, group, other string
	partition           kadm.TopicsSet
}

func (c *client) AdminCalls(topic, group string) []scenarios.Call {
	partition := kadm.TopicsSet{}
	partition.Add(topic, 0)
	a := &adminCalls{c.kafka, c.admin, topic, group, scenarios.NewName("made"), partition}
	return []scenarios.Call{
		{Name: "CreateTopics", Make: func() { c.CreateTopic(a.other, 1) }},
		{Name: "ListTopics", Make: func() {
			scenarios.Require(scenarios.Got(a.admin.ListTopics(patience())).Has(a.other), "the topic among those listed")
		}},
		{Name: "UpdatePartitions", Make: a.updatePartitions},
		{Name: "DescribeTopicConfigs", Make: func() {
			scenarios.Require(a.config("cleanup.policy") == "delete", "the value delete")
		}},
		{Name: "DescribeBrokerConfigs", Make: a.describeBrokerConfigs},
		{Name: "AlterTopicConfigs", Make: a.alterTopicConfigs},
		{Name: "AlterTopicConfigsState", Make: a.alterTopicConfigsState},
		{Name: "AlterBrokerConfigs", Make: a.alterBrokerConfigs},
		{Name: "ListConfigResources", Make: a.listConfigResources},
		{Name: "FindGroupCoordinators", Make: func() { scenarios.Must(a.admin.FindGroupCoordinators(patience(), group).Error()) }},
		{Name: "ListGroups", Make: func() {
			_, isThere := scenarios.Got(a.admin.ListGroups(patience()))[group]
			scenarios.Require(isThere, "the group among those listed")
		}},
		{Name: "DescribeGroups", Make: func() {
			found := scenarios.Got(a.admin.DescribeGroups(patience(), group))[group]
			scenarios.Require(found.State == "Empty", "state Empty, not %s", found.State)
		}},
		{Name: "FetchOffsets", Make: func() {
			scenarios.Require(a.committed() == 20, "20 as the committed offset")
		}},
		{Name: "CommitOffsets", Make: a.commitOffsets},
		{Name: "DeleteOffsets", Make: a.deleteOffsets},
		{Name: "DeleteGroups", Make: a.deleteGroups},
		{Name: "ListEndOffsets", Make: a.listEndOffsets},
		{Name: "OffsetForLeaderEpoch", Make: a.offsetForLeaderEpoch},
		{Name: "DeleteRecords", Make: a.deleteRecords},
		{Name: "DescribeAllLogDirs", Make: a.describeAllLogDirs},
		{Name: "DescribeQuorum (kmsg)", Make: a.describeQuorum},
		{Name: "DescribeProducers", Make: a.describeProducers},
		{Name: "ListPartitionReassignments", Make: func() {
			found := scenarios.Got(a.admin.ListPartitionReassignments(patience(), partition))
			scenarios.Require(len(found) == 0, "no reassignments, not %d", len(found))
		}},
		{Name: "DescribeACLs", Make: a.describeACLs},
		{Name: "DescribeClientQuotas", Make: func() { scenarios.Got(a.admin.DescribeClientQuotas(patience(), false, nil)) }},
		{Name: "DescribeUserSCRAMs", Make: func() { scenarios.Got(a.admin.DescribeUserSCRAMs(patience())) }},
		{Name: "DeleteTopics by id (kmsg)", Make: a.deleteTopicById},
		{Name: "DeleteTopics", Make: func() {
			scenarios.Must(scenarios.Got(a.admin.DeleteTopics(patience(), topic)).Error())
			again := scenarios.Got(a.admin.DeleteTopics(patience(), topic)).Error()
			scenarios.Require(errors.Is(again, kerr.UnknownTopicOrPartition), "a deleted topic, not %v", again)
		}},
	}
}

func (a *adminCalls) updatePartitions() {
	scenarios.Must(scenarios.Got(a.admin.UpdatePartitions(patience(), 3, a.other)).Error())
	found := scenarios.Got(a.admin.ListTopics(patience(), a.other))[a.other]
	scenarios.Require(len(found.Partitions) == 3, "three partitions, not %d", len(found.Partitions))
}

func (a *adminCalls) config(name string) string {
	found := scenarios.Got(scenarios.Got(a.admin.DescribeTopicConfigs(patience(), a.topic)).On(a.topic, nil))
	scenarios.Must(found.Err)
	return valueOf(found, name)
}

func valueOf(found kadm.ResourceConfig, name string) string {
	for _, each := range found.Configs {
		if each.Key == name {
			return each.MaybeValue()
		}
	}
	panic(scenarios.Missing(name))
}

func (a *adminCalls) describeBrokerConfigs() {
	for _, found := range scenarios.Got(a.admin.DescribeBrokerConfigs(patience(), a.brokers()...)) {
		scenarios.Must(found.Err)
		valueOf(found, "log.retention.ms")
	}
}

func (a *adminCalls) brokers() []int32 {
	return scenarios.Got(a.admin.ListBrokers(patience())).NodeIDs()
}

func change(operation kadm.IncrementalOp, name, value string) []kadm.AlterConfig {
	return []kadm.AlterConfig{{Op: operation, Name: name, Value: &value}}
}

func (a *adminCalls) alterTopicConfigs() {
	before := a.config("retention.ms")
	for _, each := range []struct {
		operation          kadm.IncrementalOp
		name, value, after string
	}{
		{kadm.SetConfig, "retention.ms", "7000000", "7000000"},
		{kadm.DeleteConfig, "retention.ms", "", before},
		{kadm.AppendConfig, "cleanup.policy", "compact", "delete,compact"},
		{kadm.SubtractConfig, "cleanup.policy", "compact", "delete"},
	} {
		altered := scenarios.Got(a.admin.AlterTopicConfigs(patience(), change(each.operation, each.name, each.value), a.topic))
		scenarios.Must(scenarios.Got(altered.On(a.topic, nil)).Err)
		found := a.config(each.name)
		scenarios.Require(found == each.after, "%s after operation %d on %s, not %s", each.after, each.operation, each.name, found)
	}
}

// alterBrokerConfigs sets a limit so high that it has no effect on what other programs do there.
func (a *adminCalls) alterBrokerConfigs() {
	const name, huge = "log.cleaner.delete.retention.ms", "1125899906842624"
	broker := slices.Min(a.brokers())
	value := func() string {
		return valueOf(scenarios.Got(a.admin.DescribeBrokerConfigs(patience(), broker))[0], name)
	}
	before := value()
	for _, each := range []struct {
		operation kadm.IncrementalOp
		after     string
	}{{kadm.SetConfig, huge}, {kadm.DeleteConfig, before}} {
		altered := scenarios.Got(a.admin.AlterBrokerConfigs(patience(), change(each.operation, name, huge), broker))
		scenarios.Must(altered[0].Err)
		found := value()
		scenarios.Require(found == each.after, "%s after operation %d, not %s", each.after, each.operation, found)
	}
}

func (a *adminCalls) listConfigResources() {
	found := scenarios.Got(a.admin.ListConfigResources(patience()))
	scenarios.Must(found.Err)
	isThere := slices.ContainsFunc(found.Resources, func(each kadm.ConfigResource) bool { return each.Name == a.topic })
	scenarios.Require(isThere, "the topic among the resources")
}

func (a *adminCalls) alterTopicConfigsState() {
	altered := scenarios.Got(a.admin.AlterTopicConfigsState(patience(), change(kadm.SetConfig, "retention.ms", "8000000"), a.topic))
	scenarios.Must(scenarios.Got(altered.On(a.topic, nil)).Err)
	scenarios.Require(a.config("retention.ms") == "8000000", "the altered value")
}

func (a *adminCalls) commitOffsets() {
	offsets := kadm.Offsets{}
	offsets.AddOffset(a.topic, 0, 7, -1)
	scenarios.Must(a.admin.CommitAllOffsets(patience(), a.group, offsets))
	scenarios.Require(a.committed() == 7, "the committed offset")
}

func (a *adminCalls) deleteOffsets() {
	scenarios.Must(scenarios.Got(a.admin.DeleteOffsets(patience(), a.group, a.partition)).Error())
	_, isThere := scenarios.Got(a.admin.FetchOffsets(patience(), a.group)).Lookup(a.topic, 0)
	scenarios.Require(!isThere, "no committed offset")
}

func (a *adminCalls) deleteGroups() {
	scenarios.Must(scenarios.Got(a.admin.DeleteGroups(patience(), a.group)).Error())
	_, isThere := scenarios.Got(a.admin.ListGroups(patience()))[a.group]
	scenarios.Require(!isThere, "a deleted group")
}

func (a *adminCalls) committed() int64 {
	found, _ := scenarios.Got(a.admin.FetchOffsets(patience(), a.group)).Lookup(a.topic, 0)
	scenarios.Must(found.Err)
	return found.At
}

func (a *adminCalls) listEndOffsets() {
	found, _ := scenarios.Got(a.admin.ListEndOffsets(patience(), a.topic)).Lookup(a.topic, 0)
	scenarios.Must(found.Err)
	scenarios.Require(found.Offset == 20, "20 as the end, not %d", found.Offset)
}

func (a *adminCalls) offsetForLeaderEpoch() {
	asked := kadm.OffsetForLeaderEpochRequest{}
	topic := scenarios.Got(a.admin.Metadata(patience(), a.topic)).Topics[a.topic]
	asked.Add(a.topic, 0, topic.Partitions[0].LeaderEpoch)
	found := scenarios.Got(a.admin.OffsetForLeaderEpoch(patience(), asked))[a.topic][0]
	scenarios.Must(found.Err)
	scenarios.Require(found.EndOffset == 20, "20 as the end of the epoch, not %d", found.EndOffset)
}

func (a *adminCalls) deleteRecords() {
	before := kadm.Offsets{}
	before.AddOffset(a.topic, 0, 5, -1)
	scenarios.Must(scenarios.Got(a.admin.DeleteRecords(patience(), before)).Error())
	found, _ := scenarios.Got(a.admin.ListStartOffsets(patience(), a.topic)).Lookup(a.topic, 0)
	scenarios.Require(found.Offset == 5, "5 as the first offset, not %d", found.Offset)
}

func (a *adminCalls) describeAllLogDirs() {
	size := int64(0)
	for _, folders := range scenarios.Got(a.admin.DescribeAllLogDirs(patience(), a.partition)) {
		scenarios.Must(folders.Error())
		if found, isThere := folders.LookupPartition(a.topic, 0); isThere {
			size += found.Size
		}
	}
	scenarios.Require(size > 0, "the size of the log, not %d", size)
}

func (a *adminCalls) describeQuorum() {
	request := kmsg.NewPtrDescribeQuorumRequest()
	partition := kmsg.NewDescribeQuorumRequestTopicPartition()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = "__cluster_metadata"
	topic.Partitions = append(topic.Partitions, partition)
	request.Topics = append(request.Topics, topic)
	found := scenarios.Got(request.RequestWith(patience(), a.kafka))
	scenarios.Must(kerr.ErrorForCode(found.ErrorCode))
	log, voters := found.Topics[0].Partitions[0], []int32{}
	for _, voter := range log.CurrentVoters {
		voters = append(voters, voter.ReplicaID)
	}
	for _, broker := range a.brokers() {
		scenarios.Require(slices.Contains(voters, broker), "broker %d among the voters", broker)
	}
	scenarios.Require(slices.Contains(voters, log.LeaderID) && log.HighWatermark > 0, "a leader and its high watermark")
}

func (a *adminCalls) describeProducers() {
	found := scenarios.Got(a.admin.DescribeProducers(patience(), a.partition))
	found.EachPartition(func(each kadm.DescribedProducersPartition) { scenarios.Must(each.Err) })
	scenarios.Require(len(found.SortedProducers()) > 0, "the producers of the partition")
}

// describeACLs accepts the response that Kafka gives without an authorizer.
func (a *adminCalls) describeACLs() {
	all := kadm.NewACLs().AnyResource().Allow().AllowHosts().Deny().DenyHosts().Operations()
	found, err := a.admin.DescribeACLs(patience(), all)
	scenarios.Must(err)
	for _, each := range found {
		scenarios.Require(errors.Is(each.Err, kerr.SecurityDisabled), "SECURITY_DISABLED, not %v", each.Err)
	}
}

func (a *adminCalls) deleteTopicById() {
	topic := kmsg.NewDeleteTopicsRequestTopic()
	topic.TopicID = scenarios.Got(a.admin.ListTopics(patience(), a.other))[a.other].ID
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.Topics = append(request.Topics, topic)
	deleted := scenarios.Got(request.RequestWith(patience(), a.kafka))
	scenarios.Must(kerr.ErrorForCode(deleted.Topics[0].ErrorCode))
	again := scenarios.Got(request.RequestWith(patience(), a.kafka))
	scenarios.Require(again.Topics[0].ErrorCode == kerr.UnknownTopicID.Code, "a deleted topic")
}
