from __future__ import annotations

import pytest

from walrusmq.broker.replication.closing import End, Members, safe_end

ALL = (1, 2, 3)


@pytest.mark.parametrize(
    ("members", "sizes", "end"),
    [
        pytest.param(Members(ALL, ALL, [2], [2]), {2: 10}, End(2, 10, False), id="one witness is enough"),
        pytest.param(Members(ALL, ALL, [2], [2]), {2: 10, 3: 20}, End(3, 20, False), id="the longest counts"),
        pytest.param(Members(ALL, ALL, [1], [1]), {2: 10, 3: 20}, None, id="a silent witness is none"),
        pytest.param(Members(ALL, ALL, [], ALL), {1: 0, 2: 5, 3: 0}, End(2, 5, False), id="all have answered"),
        pytest.param(Members(ALL, ALL, [], []), {1: 0, 2: 5, 3: 0}, End(2, 5, True), id="all disks were replaced"),
        pytest.param(Members(ALL, [2, 3], [], [2]), {2: 5, 3: 0}, End(2, 5, True), id="the missing one was removed"),
    ],
)
def test_an_end_needs_a_witness_or_every_member(members: Members, sizes: dict[int, int], end: End | None) -> None:
    assert safe_end(members, sizes) == end


def test_an_unclean_election_takes_what_is_there_and_says_so() -> None:
    members = Members(ALL, ALL, [1], ALL)
    assert safe_end(members, {2: 10}, allows_unclean=True) == End(2, 10, True)
    assert safe_end(members, {}, allows_unclean=True) is None
