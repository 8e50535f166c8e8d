"""What a description of the cluster says about replicas, and which topics it names."""

from collections import Counter
from types import SimpleNamespace

from support.metadata.handler_fakes import FakeNode

from walrusmq.broker.handlers.cluster_view.replica_counts import ReplicaCounts
from walrusmq.broker.handlers.cluster_view.replica_details import MAX_NAMED_TOPICS, add_replicas
from walrusmq.broker.placement.survey import Survey
from walrusmq.protocol.messages.describe_cluster import DescribeClusterResponse

NO_SECRETS = SimpleNamespace(sees=lambda name: name != "secret")


async def described(counts, survey, details=()):
    node = FakeNode()
    node.join(2)
    response = DescribeClusterResponse(details=list(details))
    await add_replicas(response, counts, survey, node, NO_SECRETS)
    return response.copies


async def test_a_few_of_the_topics_that_the_user_may_see_are_named_but_all_are_counted():
    names = [str(number) for number in range(MAX_NAMED_TOPICS + 1)]
    topics = dict.fromkeys(["secret", *names])
    counts = ReplicaCounts(lacking_topics=topics, unavailable_topics={"secret": None}, single_copy_topics={"a": None})

    copies = await described(counts, Survey(crowded_pinned=topics))

    assert (copies.lacking_topics, copies.lacking_topic_count) == (names[:-1], len(topics))
    assert (copies.unavailable_topics, copies.unavailable_topic_count) == ([], 1)
    assert (copies.single_copy_topics, copies.single_copy_topic_count) == (["a"], 1)
    assert (copies.placement.crowded_pinned.names, copies.placement.crowded_pinned.total) == (names[:-1], len(topics))


async def test_topics_are_named_that_ask_for_every_node_or_for_more():
    copies = await described(ReplicaCounts(asked_replicas={"one": 1, "two": 2, "three": 3}), Survey())

    assert (copies.capped_topics.names, copies.topics_needing_all.names) == (["three"], ["two", "three"])


async def test_each_node_and_each_rack_gets_its_own_counts():
    details = [SimpleNamespace(node_id=node_id) for node_id in (1, 2)]
    counts = ReplicaCounts(held_segments=Counter({1: 7}), awaited_nodes={9, 3})
    survey = Survey(written=Counter({1: 2, 2: 4}), only_in_rack=Counter({"b": 2, "a": 3}))

    copies = await described(counts, survey, details)

    assert [(each.copies, each.segments_written) for each in details] == [(7, 2), (0, 4)]
    assert (copies.segments_in_one_rack, copies.placement.racks_with_all_copies) == (5, ["a", "b"])
    assert copies.awaited_nodes == [3, 9]
