"""Runs ``walrusmq doctor`` against nodes in the test's own event loop, and reads their pages' findings."""

import asyncio
from collections.abc import Callable

from support.nodes.live_events import watching
from support.waiting import PATIENCE_S

from walrusmq.broker.node import Node
from walrusmq.cli.doctor.command import diagnose
from walrusmq.client.servers import Servers
from walrusmq.findings.finding import Finding, Verdict


async def doctors_problems(node: Node) -> list[Finding]:
    """The findings that make ``walrusmq doctor`` exit with 1."""
    return [finding for finding in await diagnose(Servers(node.bootstrap_servers)) if finding.verdict is Verdict.BAD]


#: Findings that depend on the machine that runs the tests.
OF_THIS_MACHINE = ("GiB free of", "files here", "this installation")


async def complaints(node: Node) -> list[Finding]:
    """The problems and warnings of ``doctor``."""
    found = [
        finding for finding in await diagnose(Servers(node.bootstrap_servers)) if finding.verdict is not Verdict.GOOD
    ]
    return _of_cluster(found)


async def page_when(node: Node, condition: Callable[[list[Finding]], object], headers: str = "") -> list[Finding]:
    """Open a node's page, and return its findings once they meet a condition."""
    async with asyncio.timeout(PATIENCE_S), watching(node, headers) as events:
        while True:
            _, shown = await events.next()
            found = [Finding(Verdict(line["verdict"]), line["what"], line["advice"]) for line in shown["findings"]]
            if condition(_of_cluster(found)):
                return _of_cluster(found)


async def shown_by_both(node: Node, what: str, advice: str = "", *, verdict: Verdict = Verdict.WARNING) -> None:
    """Wait until ``doctor`` and the page have a finding with these words, and check that problems come first."""

    def has_it(findings: list[Finding]) -> bool:
        verdicts = [finding.verdict for finding in findings]
        assert verdicts == sorted(verdicts, key=list(Verdict).index)
        return any(
            finding.verdict is verdict
            and what.lower() in finding.what.lower()
            and advice.lower() in finding.advice.lower()
            for finding in findings
        )

    await page_when(node, has_it)

    async with asyncio.timeout(PATIENCE_S):
        while not has_it(await complaints(node)):
            continue


def _of_cluster(findings: list[Finding]) -> list[Finding]:
    return [finding for finding in findings if not any(text in finding.what for text in OF_THIS_MACHINE)]
