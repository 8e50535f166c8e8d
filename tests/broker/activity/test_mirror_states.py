"""The metrics, ``doctor`` and the page agree on which mirrors are fed."""

import pytest
from support.external.browser import CHROMIUM, browser_page
from support.nodes.doctor import complaints
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.live_events import get
from support.processes.clusters import cluster

from walrusmq.blocking import Admin
from walrusmq.runtime.timing import clocks

pytestmark = pytest.mark.medium


def mirror(age_s):
    return {"walrus.mirror": "kafka:9092", "walrus.mirror.fed.ms": str(clocks.wall_ms() - age_s * 1000)}


async def test_the_metrics_and_doctor_name_each_mirror_that_is_not_fed(tmp_path):
    unfed = [f"t{number}" for number in range(9)]
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "open")
        for name, age_s in {"fed": 10, **dict.fromkeys(unfed, 100)}.items():
            await create_topic(wire, name, **{key.replace(".", "_"): value for key, value in mirror(age_s).items()})

        lines = (await get(node, "/metrics/kafka", "any.name"))[2].splitlines()
        samples = dict(line.split() for line in lines if line.startswith("walrus_mirror"))
        found = str(await complaints(node))

    assert {name: value for name, value in samples.items() if "_unfed" in name} == {
        f'walrus_mirror_unfed{{topic="{name}"}}': str(int(name != "fed")) for name in ("fed", *unfed)
    }
    assert 100 <= float(samples['walrus_mirror_fed_age_seconds{topic="t0"}']) < 160
    assert "nothing feeds t0, t1, t2, t3, t4, t5, t6, t7" in found
    assert "t8, 9 mirrors of kafka:9092" in found
    assert "fed, a mirror" not in found


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.skipif(CHROMIUM is None, reason="needs Chromium")
def test_the_page_tags_each_mirror_and_warns_while_one_is_not_fed(tmp_path):
    with cluster(tmp_path, 1) as nodes, Admin(nodes.bootstrap) as admin, browser_page() as page:
        admin.create_topic("open")
        admin.create_topic("fed", configs=mirror(-600))
        admin.create_topic("stopped", configs=mirror(100))
        page.goto(f"http://{nodes.nodes[1].http}/#/topics")

        page.locator("#health .warn", has_text="Nothing feeds stopped").first.wait_for()
        assert page.locator("#topics .tag").all_inner_texts() == ["mirror", "mirror, not fed"]

        admin.alter_configs("stopped", mirror(0))
        admin.alter_configs("fed", {"walrus.mirror": ""})
        page.locator("#health .warn", has_text="Nothing feeds").first.wait_for(state="detached")
        page.locator("#topics tr", has_text="fed").locator(".tag").first.wait_for(state="detached")
        assert page.locator("#topics .tag").all_inner_texts() == ["mirror"]
