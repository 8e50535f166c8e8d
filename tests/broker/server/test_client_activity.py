"""What a connection remembers of its client."""

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node

from walrusmq.broker.server.client_activity import MAX_GROUPS, MAX_TOPICS, ClientActivity, Writing
from walrusmq.runtime.limits.log_budget import MAX_TEXT_LENGTH

WRITING = Writing(acks=-1, is_idempotent=True, is_transactional=False)


@pytest.mark.medium
async def test_each_request_is_counted_once_with_its_bytes_also_on_the_fast_path(tmp_path):
    request = produce("t", batch_of(b"x"))
    async with running_node(tmp_path) as node, await Wire.to(node) as admin, await Wire.to(node) as wire:
        await create_topic(admin, "t")
        for _ in range(3):
            await wire.ask(request, 9)

        older, newer = sorted(node.listener.connections, key=lambda connection: connection.activity.number)
        assert (older.activity.requests, newer.activity.requests) == (1, 3)
        assert newer.activity.received_bytes == 3 * len(wire.frame(request, 9))
        assert not newer.activity.was_throttled


@pytest.mark.parametrize(
    ("kept", "note", "limit"),
    [
        ("writes", lambda activity, name: activity.note_write(name, WRITING), MAX_TOPICS),
        ("reads", ClientActivity.note_read, MAX_TOPICS),
        ("groups", ClientActivity.note_group, MAX_GROUPS),
    ],
)
def test_beyond_its_limit_the_first_name_is_forgotten(kept, note, limit):
    activity, names = ClientActivity(), [str(number) for number in range(limit + 1)]

    for name in [*names[:-1], names[0]]:
        note(activity, name)
    assert (list(getattr(activity, kept)), activity.has_forgotten) == (names[:-1], False)

    note(activity, names[-1])
    assert (list(getattr(activity, kept)), activity.has_forgotten) == (names[1:], True)


@pytest.mark.parametrize("group", ["g", "g" * 1000], ids=["short", "long"])
def test_only_the_first_join_after_a_leave_comes_back(group):
    activity = ClientActivity()
    activity.note_group(group)
    assert [len(name) for name in activity.groups] == [min(len(group), MAX_TEXT_LENGTH)]
    assert not activity.comes_back_to(group)

    activity.note_leave(group)
    assert not activity.groups
    assert [activity.comes_back_to(group) for _ in range(2)] == [True, False]

    activity.note_leave(group)
    assert [activity.comes_back_to(name) for name in ("other", group)] == [False, False]


@pytest.mark.medium
async def test_a_connection_has_written_one_record_only_until_it_writes_anything_else(tmp_path):
    one, two = produce("t", batch_of(b"x")), produce("t", batch_of(b"x", b"y"))
    other, unknown = produce("other", batch_of(b"x"), acks=1), produce("unknown", batch_of(b"x"))
    cases = [([one], "t"), ([unknown, one], "t"), ([two], None), ([one, one], None), ([one, other], None)]

    async with running_node(tmp_path) as node, await Wire.to(node) as admin:
        for name in ("t", "other"):
            await create_topic(admin, name)
        for requests, only_topic in cases:
            async with await Wire.to(node) as wire:
                for request in requests:
                    await wire.ask(request, 9)
                activity = max((each.activity for each in node.listener.connections), key=lambda each: each.number)
                assert activity.only_topic == only_topic

    assert activity.writes == {"t": Writing(-1, False, False), "other": Writing(1, False, False)}
