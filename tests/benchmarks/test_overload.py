import pytest

from benchmarks import overload


@pytest.mark.alone
@pytest.mark.linux("it reads the nodes' CPU time from /proc")
@pytest.mark.timeout(600)
def test_three_nodes_withstand_five_times_their_capacity() -> None:
    assert overload.main([]) == 0
