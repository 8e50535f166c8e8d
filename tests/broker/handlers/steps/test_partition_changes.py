"""An admin request changes its partitions a few at a time, and within its timeout."""

from types import SimpleNamespace

import pytest

from walrusmq.broker.handlers.steps.partition_changes import CHANGES_AT_ONCE, carry_out
from walrusmq.protocol.errors import ErrorCode, PolicyViolation


def context_on(bench):
    return SimpleNamespace(node=bench.build().parts)


@pytest.mark.parametrize(("timeout_ms", "batches"), [(0, 0), (1000, 1), (1001, 2)])
async def test_no_change_begins_after_the_timeout_and_a_refusal_affects_only_its_partition(bench, timeout_ms, batches):
    async def refused():
        raise PolicyViolation("pinned")

    changes = [refused, *[bench.noting("change", 1)] * CHANGES_AT_ONCE]
    outcomes = [SimpleNamespace(error_code=0, error_message=None) for _ in changes]

    diary = await bench.during(carry_out(list(zip(changes, outcomes, strict=True)), timeout_ms, context_on(bench)))

    made = [*["0 change"] * (CHANGES_AT_ONCE - 1) * (batches > 0), *["1 change"] * (batches > 1)]
    assert diary == [*made, f"{batches} others have applied", f"{batches} done"]
    codes = [ErrorCode.POLICY_VIOLATION] * (batches > 0) + [0] * len(made)
    assert [each.error_code for each in outcomes] == codes + [ErrorCode.REQUEST_TIMED_OUT] * (len(changes) - len(codes))
    assert (outcomes[0].error_message == "pinned") == (batches > 0)


async def test_a_request_without_changes_waits_for_no_other_node(bench):
    assert await bench.during(carry_out([], 1000, context_on(bench))) == ["0 done"]
