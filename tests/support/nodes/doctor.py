"""Runs the checks of ``walrusmq doctor`` against nodes in the test's own event loop."""

from __future__ import annotations

from walrusmq.broker.node import Node
from walrusmq.cli.doctor import diagnose
from walrusmq.findings.finding import Finding, Verdict


async def doctors_problems(node: Node) -> list[Finding]:
    """The findings that make ``walrusmq doctor`` exit with 1."""
    return [finding for finding in await diagnose(node.bootstrap_servers) if finding.verdict is Verdict.BAD]
