"""Each proposer gets the outcome for its own index and term, and no other."""

import asyncio
from typing import Any

import pytest

from walrusmq.consensus import proposals as module
from walrusmq.consensus.errors import ProposalRefused, ProposalUncertain, TooManyProposals
from walrusmq.consensus.proposals import Proposal, Proposals


def answer() -> asyncio.Future[Any]:
    return asyncio.get_running_loop().create_future()


async def test_the_committed_term_gets_the_result_and_others_at_that_index_are_refused() -> None:
    proposals = Proposals()
    answers = [answer() for _ in range(3)]
    for term, each in enumerate(answers, 1):
        proposals.await_outcome((7, term), each, 10.0)
    proposals.report_outcome(7, 2, "result", None)
    assert answers[1].result() == "result"
    assert [type(each.exception()) for each in (answers[0], answers[2])] == [ProposalRefused, ProposalRefused]
    assert not proposals


async def test_an_early_outcome_is_only_remembered_temporarily(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "MAX_REMEMBERED_OUTCOMES", 3)

    proposals = Proposals()
    proposals.report_outcome(1, 1, "before", None)
    with proposals.remembering():
        for index in range(2, 7):
            proposals.report_outcome(index, 1, f"result {index}", None)
        answers = {index: answer() for index in range(1, 8)}
        for index, each in answers.items():
            proposals.await_outcome((index, 1), each, 10.0)
        assert [answers[index].result() for index in (4, 5, 6)] == ["result 4", "result 5", "result 6"]
        assert [type(answers[index].exception()) for index in (1, 2, 3)] == [ProposalUncertain] * 3
        assert not answers[7].done()
    late = answer()
    proposals.await_outcome((6, 1), late, 10.0)
    assert type(late.exception()) is ProposalUncertain


async def test_only_overdue_proposals_expire() -> None:
    proposals = Proposals()
    early, late, alone = answer(), answer(), answer()
    proposals.await_outcome((7, 1), early, 1.0)
    proposals.await_outcome((7, 2), late, 3.0)
    proposals.await_outcome((8, 2), alone, 1.5)
    proposals.expire(2.0)
    assert [type(each.exception()) for each in (early, alone)] == [ProposalUncertain] * 2
    assert not late.done()
    proposals.report_outcome(7, 2, "result", None)
    assert late.result() == "result"


async def test_proposals_covered_by_a_snapshot_fail_as_uncertain() -> None:
    proposals = Proposals()
    behind, ahead, late = answer(), answer(), answer()
    proposals.await_outcome((7, 1), behind, 10.0)
    proposals.await_outcome((9, 1), ahead, 10.0)
    proposals.fail_up_to(8, lambda: ProposalUncertain("a snapshot"))
    proposals.await_outcome((8, 1), late, 10.0)
    assert [type(each.exception()) for each in (behind, late)] == [ProposalUncertain] * 2
    assert not ahead.done()


async def test_waiting_and_undecided_proposals_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_UNDECIDED_PROPOSALS", 3)
    monkeypatch.setattr(module, "MAX_WAITING_PROPOSALS", 5)

    proposals = Proposals()
    for _ in range(5):
        proposals.add(Proposal(b"x", answer()))
    with pytest.raises(TooManyProposals):
        proposals.add(Proposal(b"x", answer()))
    for index, proposal in enumerate(proposals.pop_batch(), 1):
        proposals.await_outcome((index, 1), proposal.answer, 10.0)
    assert (index, proposals.has_waiting) == (3, True)
    proposals.report_outcome(1, 1, None, None)
    assert len(list(proposals.pop_batch())) == 2


async def test_proposals_of_an_earlier_term_are_refused_once_a_later_term_is_applied() -> None:
    proposals = Proposals()
    early, late, current = answer(), answer(), answer()
    proposals.await_outcome((9, 1), early, 10.0)
    proposals.await_outcome((8, 2), current, 10.0)
    proposals.report_outcome(7, 2, None, None)
    proposals.await_outcome((10, 1), late, 10.0)
    assert [type(each.exception()) for each in (early, late)] == [ProposalRefused, ProposalRefused]
    assert not current.done()


async def test_the_limits_on_bytes_are_exact_and_one_proposal_always_fits_a_sync(monkeypatch) -> None:
    def add(*sizes: int) -> None:
        for size in sizes:
            proposals.add(Proposal(bytes(size), answer()))

    def batch() -> list[int]:
        return [len(proposal.payload) for proposal in proposals.pop_batch()]

    monkeypatch.setattr(module, "MAX_WAITING_BYTES", 20)
    monkeypatch.setattr(module, "MAX_ROUND_BYTES", 5)
    proposals = Proposals()
    assert not proposals

    add(2, 3, 1, 5, 9)
    with pytest.raises(TooManyProposals):
        add(1)
    assert proposals
    assert [batch() for _ in range(5)] == [[2, 3], [1], [5], [9], []]

    refused = Proposal(bytes(20), answer())
    proposals.add(refused)
    proposals.refuse_waiting(ProposalRefused("stopped"))
    assert (type(refused.answer.exception()), bool(proposals)) == (ProposalRefused, False)

    add(20)
    with pytest.raises(TooManyProposals):
        add(1)


@pytest.mark.parametrize(("way", "failed"), [("fail_from", [8, 9]), ("fail_up_to", [7, 8]), ("expire", [7, 8])])
async def test_a_bound_includes_the_proposal_that_lies_on_it(way: str, failed: list[int]) -> None:
    proposals = Proposals()
    answers = {index: answer() for index in (7, 8, 9)}
    for index, each in answers.items():
        proposals.await_outcome((index, 1), each, until_s=index)

    if way == "expire":
        proposals.expire(8)
    else:
        getattr(proposals, way)(8, ProposalUncertain)

    assert [index for index, each in answers.items() if each.done() and each.exception()] == failed


async def test_outcomes_are_remembered_until_the_last_forwarded_command_knows_its_place() -> None:
    proposals = Proposals()
    own, replaced = answer(), answer()

    with proposals.remembering():
        with proposals.remembering():
            proposals.report_outcome(1, 2, "result", None)
        proposals.await_outcome((1, 2), own, 10.0)
        proposals.await_outcome((1, 1), replaced, 10.0)

    assert own.result() == "result"
    assert "in its place" in str(replaced.exception())
