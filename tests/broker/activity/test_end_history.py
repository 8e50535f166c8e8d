"""What the nodes remember of their partitions' ends, and what that tells of arrivals."""

import pytest
from support.nodes.embedded_clusters import put
from support.nodes.moving_groups import move, moving_groups
from support.waiting import PATIENCE_S, until

from walrusmq.broker.activity import cluster_activity, end_history
from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.end_history import KEPT_S, SAMPLE_S, add_sample
from walrusmq.findings.arrivals import SPANS_S, Arrivals


@pytest.mark.parametrize(("per_s", "kept"), [(0, 2), (10, 21)])
def test_few_samples_cover_all_spans(per_s, kept):
    samples = []
    for now_s in range(0, 1001, int(SAMPLE_S)):
        add_sample(samples, now_s, per_s * now_s)

    assert len(samples) == kept
    assert Arrivals((1000 * (1000 - at_s), end) for at_s, end in samples).rates() == [per_s] * len(SPANS_S)


def test_gaps_and_a_deposed_leaders_old_end_are_no_arrivals():
    samples = [(0, 1200), (1000, 100), (10_000, 1100), (20_000, 0)]
    assert Arrivals(samples).rates([(100, 1100)]) == [10, 10]


def test_nothing_is_concluded_from_times_that_no_node_has_seen():
    arrivals = Arrivals([(1000, 9), (40_000, 5)])
    assert arrivals.rates() == []
    assert [arrivals.has_waited(4, 30_000), arrivals.has_waited(5, 30_000)] == [True, False]
    assert arrivals.has_waited(4, 60_000) is None


@pytest.mark.medium
async def test_a_former_leader_adds_what_it_saw_until_that_is_old(tmp_path, monkeypatch):
    monkeypatch.setattr(end_history, "SAMPLE_S", 0.02)
    monkeypatch.setattr(cluster_activity, "PARTITIONS_PER_REQUEST", 1)
    async with moving_groups(tmp_path) as (nodes, _):
        key = (nodes[1].image.topics_by_name["t"].id, 0)
        remembered = nodes[1].monitoring.diagnostics.ends._samples
        await put(list(nodes.values()), "t", b"1")
        await until(lambda: key in remembered and remembered[key][-1][1] == 1)
        remembered[key].insert(0, (nodes[1].clock.monotonic() - KEPT_S, 0))

        await move(nodes, 2, "t")
        await put(list(nodes.values()), "t", b"2", b"3")
        own = nodes[3].monitoring.diagnostics._own_activity()
        activity = ClusterActivity(nodes[3].services, own, include_health=False, extra_timeout_ms=1000 * PATIENCE_S)
        arrivals = (await activity.arrivals([(key[0], 1), key]))[key]
        assert (arrivals.end_before(1000 * KEPT_S - 1), arrivals.end_before(0)) == (0, 3)

        monkeypatch.setattr(end_history, "KEPT_S", 0)
        await until(lambda: key not in remembered)
