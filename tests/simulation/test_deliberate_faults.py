"""The simulator catches each deliberate fault within a few seeds, with a check that names what is wrong."""

from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest
from simulation import checks, world
from simulation import deliberate_faults as faulty
from simulation.deliberate_faults import core_with
from simulation.seeds import first_caught, run_seed
from simulation.session_checks import HEARTBEAT_ROUND, SESSION_SAFETY
from simulation.world import Build
from support.seeds import one_for_each_check

pytestmark = pytest.mark.slow


class Fault(NamedTuple):
    """A fault, the check that catches it, and how many seeds that may take."""

    name: str
    build: Build
    check: str
    within_seeds: int
    likely_seed: int = 0
    """Tried first, to save time. The others follow if it no longer catches the fault."""


FAULTS = (
    Fault("vote not synced", Build(disk=faulty.DiskThatSyncsVotesLater), checks.PERSIST_FIRST, 3),
    Fault("vote forgotten", Build(disk=faulty.DiskThatForgetsVotes), checks.ONE_VOTE, 150, 11),
    Fault("two votes in a term", Build(core=faulty.VotesTwice), checks.ONE_VOTE, 80, 3),
    Fault("vote for a shorter log", Build(core=faulty.VotesForShorterLogs), checks.LEADER_COMPLETENESS, 20, 14),
    Fault("no pre-vote", Build(core=faulty.NoPreVote), world.STEADY_LEADER, 10),
    Fault("leader without followers", Build(core=core_with(faulty.LeadsAllAlone)), world.STEPS_DOWN, 10),
    Fault("older term counted", Build(core=core_with(faulty.CountsOlderTerms)), checks.COMMIT_RULE, 50, 8),
    Fault("learner counted", Build(core=core_with(faulty.CountsLearners)), checks.COMMIT_MAJORITY, 20),
    Fault("commit past the match index", Build(core=faulty.CommitsBeyondTheMatch), checks.STATE_MACHINE_SAFETY, 20),
    Fault("acknowledged before sync", Build(core=faulty.AcknowledgesBeforeSync), checks.PERSIST_FIRST, 3),
    Fault("heartbeats wait for syncs", Build(core=faulty.HeartbeatsWaitForSyncs), world.STEADY_DISKS, 10),
    Fault("read without a quorum check", Build(core=faulty.ReadsWithoutARound), checks.LINEARIZABLE, 50, 3),
    Fault("two membership changes at once", Build(core=core_with(faulty.SeveralChangesAtOnce)), checks.ONE_CHANGE, 20),
    Fault("early membership change", Build(core=core_with(faulty.ChangesBeforeItsOwnEntry)), checks.ONE_CHANGE, 50, 8),
    Fault("snapshot without its term", Build(member=faulty.SnapshotsWithoutTerm), checks.SNAPSHOT_FACTS, 3),
    Fault("snapshot with a wrong term", Build(member=faulty.SnapshotsOfThePresentTerm), checks.SNAPSHOT_FACTS, 80, 22),
    Fault("snapshot with a wrong index", Build(member=faulty.SnapshotsOfLaterEntries), checks.SNAPSHOT_FACTS, 20, 4),
    Fault("snapshot not synced", Build(core=faulty.CountsSnapshotsBeforeTheirSync), checks.PERSIST_FIRST, 40, 9),
    Fault("log truncated too far", Build(core=faulty.CutsWhatIsTheSame), checks.COMMITTED_KEPT, 20),
    Fault("heartbeat without a quorum check", Build(sessions=faulty.AnswersHeartbeatsAtOnce), HEARTBEAT_ROUND, 3),
    Fault("impatient controller", Build(sessions=faulty.ImpatientController), SESSION_SAFETY, 20),
    Fault("new controller without a grace period", Build(sessions=faulty.ControllerWithoutGrace), SESSION_SAFETY, 20),
)


@cache
def passes_without_faults(seed: int) -> bool:
    return not run_seed(seed).failures


@pytest.mark.parametrize("fault", one_for_each_check(FAULTS), ids=lambda fault: fault.name)
def test_a_deliberate_fault_is_caught_by_the_expected_check(fault: Fault) -> None:
    failure = first_caught(sorted(range(fault.within_seeds), key=lambda seed: seed != fault.likely_seed), fault.build)
    assert failure is not None, f"{fault.name} wasn't caught in {fault.within_seeds} seeds"
    assert failure.check == fault.check, failure
    # the same seed passes without the fault, so the fault caused the failure
    assert passes_without_faults(failure.seed)


def test_the_page_names_every_fault_and_its_check() -> None:
    page = (Path(__file__).parent / "README.md").read_text()
    assert [f"| {fault.name} | {fault.check} |" for fault in FAULTS] == [
        line for line in page.partition("| fault |")[2].splitlines()[2:] if line.startswith("| ")
    ][: len(FAULTS)]
