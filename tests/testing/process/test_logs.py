"""The test kit hides the log records that its own kills cause."""

import logging

from walrusmq.testing.nodes.disk import KILLED
from walrusmq.testing.nodes.local_broker import LocalBroker


def test_no_part_of_a_killed_node_complains_about_its_disk(caplog):
    logger = logging.getLogger("walrusmq.groups")

    def complain():
        logger.warning("a shard can't be read (%s)", KILLED)
        logger.warning("loading has failed", exc_info=OSError(KILLED))
        logger.warning("something else")

    async def complain_at_the_end(node):
        node._opened.callback(complain)

    with LocalBroker() as broker:
        broker._ask(complain_at_the_end)
        broker.kill()

    assert [record.message for record in caplog.records if record.name == logger.name] == ["something else"]
