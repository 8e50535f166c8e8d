"""A node has one data folder, so a request to move a replica can only confirm where it is."""

from support.nodes.embedded import Wire, create_topic, running_node

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_replica_log_dirs import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)


def to(path, name, *indexes):
    return AlterReplicaLogDir(path=str(path), topics=[AlterReplicaLogDirTopic(name=name, partitions=list(indexes))])


async def test_the_last_entry_for_each_partition_counts(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        here = node.store.folder
        dirs = [to("/other", "t", 0), to(here, "t", -1, 0, 1, 2), to("/other", "t", 1), to(here, "gone", 0)]
        response = await wire.ask(AlterReplicaLogDirsRequest(dirs=dirs), 2)

    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert {
        topic.topic_name: {each.partition_index: each.error_code for each in topic.partitions}
        for topic in response.results
    } == {
        "t": {-1: unknown, 0: 0, 1: ErrorCode.LOG_DIR_NOT_FOUND, 2: unknown},
        "gone": {0: unknown},
    }
