"""Runs the checks of ``walrusmq doctor`` against nodes in the test's own event loop."""

from __future__ import annotations

from walrusmq.broker.node import Node
from walrusmq.cli.doctor import Finding, Verdict, _findings


async def doctors_problems(node: Node) -> list[Finding]:
    """The findings that make ``walrusmq doctor`` exit with 1."""
    return [each async for each in _findings(node.bootstrap_servers) if each.verdict is Verdict.BAD]
