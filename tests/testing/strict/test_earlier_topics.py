"""How each kind of response looks while a change of a topic doesn't show yet, and when added partitions open."""

import asyncio
from types import SimpleNamespace as Part

import pytest
from support.clients.offline import in_client_time
from support.external.plain_messages import plain, request, response

from walrusmq.protocol.error_codes import ErrorCode as Code
from walrusmq.testing.faults.aims import api_name
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.earlier_topics import Topic
from walrusmq.testing.strict.late_metadata import UNDOES, LateMetadata
from walrusmq.testing.strict.notes import NOTES

ID = b"t" * 16
SEGMENT = Part(leader=2, leader_epoch=3, members=(2, 1))
BEFORE = Topic("t", ID, (SEGMENT,))
UNKNOWN = {"name": "t", "error_code": Code.UNKNOWN_TOPIC_OR_PARTITION}
UNKNOWN_ID = {"name": None, "topic_id": ID, "error_code": Code.UNKNOWN_TOPIC_ID}
REFUSED = {"name": "t", "error_code": Code.POLICY_VIOLATION}
PRESENT = {"name": "t", "topic_id": ID, "partitions": [{"leader_id": 5}, {"partition_index": 1}]}
SHORTER = PRESENT | {"partitions": [{"leader_id": 5}]}
RESTORED = PRESENT | {"partitions": [{"leader_id": 2, "leader_epoch": 3, "replica_nodes": [2, 1], "isr_nodes": [2, 1]}]}
BY_NAME = {"topics": [{"name": "t"}]}


@pytest.mark.parametrize(
    ("api", "asked", "before", "present", "shown"),
    [
        *((api, BY_NAME, *row) for api in ("Metadata", "DescribeTopicPartitions") for row in [
            (None, PRESENT, UNKNOWN),
            (BEFORE, PRESENT, SHORTER),
            (BEFORE, UNKNOWN, RESTORED),
            (BEFORE, None, None),
        ]),
        ("Metadata", BY_NAME, None, REFUSED, REFUSED),
        ("Metadata", {"topics": [{"topic_id": ID}]}, None, PRESENT, UNKNOWN_ID),
        ("Metadata", {"topics": [{"topic_id": ID}]}, BEFORE, UNKNOWN_ID, RESTORED),
        ("Metadata", {"topics": None}, None, PRESENT, None),
        ("Metadata", {"topics": None}, None, None, None),
        ("Metadata", {"topics": None}, BEFORE, None, RESTORED),
        ("Metadata", {"topics": []}, BEFORE, None, None),
        ("Metadata", {"topics": [], "version": 0}, BEFORE, None, RESTORED),
        ("DescribeTopicPartitions", {}, None, PRESENT, None),
        ("DescribeTopicPartitions", BY_NAME | {"include_segments": True}, BEFORE, UNKNOWN, UNKNOWN),
        ("DescribeTopicPartitions", BY_NAME | {"include_copies": True}, BEFORE, UNKNOWN, UNKNOWN),
        ("DescribeTopicPartitions", BY_NAME | {"include_copies": True}, BEFORE, PRESENT, SHORTER),
    ],
)  # fmt: skip
def test_a_topic_is_shown_as_it_was_and_the_others_as_they_are(api, asked, before, present, shown):
    asked, other = dict(asked), {"name": "other"}
    context = Part(api_version=asked.pop("version", 12))
    answer = response(api, topics=[other, *filter(None, [present])])

    changed = list(UNDOES[api]({"t": before}, request(api, **asked), context, answer))
    assert (plain(answer.topics), changed) == ([other, *filter(None, [shown])], ["t"] * (shown != present))


def test_only_the_configs_of_a_new_topic_are_hidden():
    rows = [("t", 2, 0), ("t", 32, 0), ("t", 2, 29), ("grown", 2, 0), ("other", 2, 0)]
    results = [{"resource_name": a, "resource_type": b, "error_code": c, "configs": [{}]} for a, b, c in rows]
    answer = response("DescribeConfigs", results=results)

    assert list(UNDOES["DescribeConfigs"]({"t": None, "grown": BEFORE}, None, None, answer)) == ["t"]
    assert [(each.error_code, len(each.configs)) for each in answer.results] == [
        (3, 0),
        (0, 1),
        (29, 1),
        (0, 1),
        (0, 1),
    ]


@pytest.mark.parametrize(
    ("api", "times_s", "codes"),
    [
        ("OffsetCommit", [0.24, 0.26], [3, 0]),
        ("ListOffsets", [0, 0.49, 0.51], [6, 6, 0]),
        ("Produce", [0.49, 0.505, 0.53], [6, 6, 0]),
        ("Produce", [0, 0.49, 0.505], [6, 6, 0]),
    ],
)
@in_client_time
async def test_an_added_partition_is_refused_for_a_while_and_the_old_one_never(monkeypatch, api, times_s, codes):
    def serve(asked, _):
        if api_name(asked) == "CreatePartitions":
            topic.partitions.append(Part(open=SEGMENT))
        return "served"

    def code_for(index):
        fields = {"topics": [{"name": "t", "partitions": [{"partition_index": index}]}]}
        if api == "Produce":
            fields = {"acks": 1, "topic_data": [{"name": "t", "partition_data": [{"index": index}]}]}

        answer = watcher(serve, request(api, **fields), context)
        if answer == "served":
            return 0
        return (answer.responses[0].partition_responses if api == "Produce" else answer.topics[0].partitions)[
            0
        ].error_code

    notes, topic = [], Part(name="t", id=ID, partitions=[Part(open=SEGMENT)])
    monkeypatch.setattr(NOTES, "add", notes.append)
    node, access = Part(image=Part(topics_by_name={"t": topic})), Part(sees=lambda _: True)
    context = Part(client_id="c", connection=Part(software=""), node=node, access=access, api_version=7)

    watcher, found = LateMetadata({Delay.NEW_TOPICS}), []
    watcher(serve, request("CreatePartitions", topics=[{"name": "t"}]), context)
    for earlier_s, at_s in zip([0, *times_s], times_s, strict=False):
        await asyncio.sleep(at_s - earlier_s)
        found.append((code_for(0), code_for(1)))

    assert found == [(0, code) for code in codes]
    assert [note.text for note in notes] == [
        f"refused {api} for a new partition of 't': {Code(code).name}" for code in codes if code
    ]
