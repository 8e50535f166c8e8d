"""``doctor`` and the page warn of each cluster secret that can be looked up in this repository."""

import re

import pytest
from support.nodes.doctor import complaints, shown_by_both
from support.nodes.embedded import running_node
from support.processes.pages import ROOT

from walrusmq.broker.settings.protection import SAMPLE_SECRETS

SETTING = re.compile(r"""(?:cluster\.secret = "|WALRUS_CLUSTER_SECRET(?:=|: (?:\$\{\w+:-)?))(\w[^"}\n]{15,})""")


def test_all_samples_in_the_manual_and_the_compose_files_are_known():
    files = [*(ROOT / "docs").rglob("*.md"), *(ROOT / "deploy").glob("*.yaml")]
    assert {sample for file in files for sample in SETTING.findall(file.read_text())} == set(SAMPLE_SECRETS)


@pytest.mark.medium
async def test_only_a_sample_secret_gets_a_warning(tmp_path):
    async with running_node(tmp_path / "sample", cluster_secret=SAMPLE_SECRETS[0]) as node:
        await shown_by_both(node, "cluster.secret is the sample", "openssl rand")
    async with running_node(tmp_path / "own", cluster_secret="made up for this test") as node:
        assert await complaints(node) == []
