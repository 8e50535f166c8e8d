"""Background work is paced only while clients are active."""

import asyncio
from itertools import takewhile
from unittest.mock import patch

from walrusmq.broker.pacing.bursts import ACTIVE_S, BURST, PERIOD_S, Bursts


async def test_jobs_begin_in_bursts_while_clients_are_active_and_at_once_otherwise():
    requests = [0]
    bursts = Bursts(lambda: requests[0])

    def begun_at(now_s):
        with patch.object(asyncio.get_running_loop(), "time", lambda: now_s):
            return len(list(takewhile(lambda _: not bursts.try_to_begin(), range(1000))))

    assert begun_at(0) == 1000
    requests[0] += 1
    assert [begun_at(10 + PERIOD_S * part) for part in (0, 0.5, 1.1)] == [BURST, 0, BURST]
    assert begun_at(10.1 + ACTIVE_S) == 1000
    requests[0] += 1
    bursts.ended(PERIOD_S)  # the machine is busy
    assert [begun_at(20 + PERIOD_S * part) for part in (0, 3.9, 4.1)] == [BURST, 0, BURST]
