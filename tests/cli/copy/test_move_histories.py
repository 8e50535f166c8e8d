"""Random moves on bad days: exit code 0 means equal results, and following the advice loses no record."""

import logging
import random
from contextlib import ExitStack
from itertools import count

import pytest
from support.nodes.sites import Site
from support.processes.copying import commit, committed, delete_records, killed_at, read
from support.processes.following import Copier, hurry
from support.seeds import seeds
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.blocking import Admin, Producer
from walrusmq.cli.copy import chains, journal, transfer

MOVES = 3
STEPS = 22
FOLLOWED = ("caught up", "from after the switch", "isn't followed any more")

log = logging.getLogger("history")
log.setLevel(logging.INFO)


class Move:
    """One topic. Producers and the group run on the source, until a promotion sends the producers to the target."""

    def __init__(self, topic: str, source: Site, target: Site, copier: Copier, chance: random.Random) -> None:
        self.topic, self.source, self.target, self.copier, self.chance = topic, source, target, copier, chance
        self.options = chance.choice([(), ("--renumber",)])
        self.is_promoted = False
        self.numbers = count()
        self.sent: set[str] = set()
        self.purged: set[str] = set()
        """The values that one side may lack, since somebody has purged it."""
        self.own: set[str] = set()
        """Those that were written to the target since the promotion."""
        self.successes = 0

    def values(self) -> tuple[list[str], list[str]]:
        return self.source.values(self.topic), self.target.values(self.topic)

    def write(self) -> None:
        site = self.target if self.is_promoted and self.chance.random() < 0.7 else self.source
        if site.is_mirror(self.topic):
            return

        values = [str(next(self.numbers)) for _ in range(self.chance.randint(1, 3))]
        self.sent.update(values)
        self.own.update(values if site is self.target else ())
        if self.chance.random() < 0.7:
            site.send(values, self.topic)
            return

        with Producer(site.address, transactional_id=values[0]) as producer, producer.transaction():
            for value in values:
                producer.send(self.topic, value)
        with Admin(site.address) as admin:
            stable = {"isolation_level": "read_committed"}
            eventually(lambda: admin.find_offsets(self.topic) == admin.find_offsets(self.topic, **stable))

    def consume(self) -> None:
        if not self.is_promoted and (unread := self.unread(self.source)):
            commit(self.source.address, self.topic, self.topic, self.chance.choice(unread).offset + 1)

    def unread(self, site: Site) -> list:
        offset = committed(site.address, self.topic) or 0
        return (
            [each for each in read(site.address, self.topic) if each.offset >= offset] if site.has(self.topic) else []
        )

    def back_up(self) -> None:
        self.chance.choice([self.source, self.target]).back_up()

    def mishap(self) -> None:
        site = self.chance.choice([self.source, self.target])
        mishap = self.chance.choice([site.restore, site.lose_tail, site.lose_tail, site.empty])
        log.info("%s: %s", "source" if site is self.source else "target", mishap.__name__)
        mishap()
        if mishap == site.empty:
            site.back_up()

    def purge(self) -> None:
        site = self.chance.choice([self.source, self.target])
        if site.values(self.topic):
            delete_records(site.address, self.topic, self.chance.choice(read(site.address, self.topic)).offset + 1)
            self.purged |= self.sent - set(site.values(self.topic))

    def follow(self) -> None:
        follower = self.copier.follow(self.topic, *self.options, until="")
        eventually(
            lambda: any(line in follower.log.read_text() for line in FOLLOWED) or follower.process.poll() is not None,
            patience_s=PROCESS_PATIENCE_S,
        )
        follower.kill()

    def interrupt(self) -> None:
        with killed_at(self.chance.randint(1, 6), arrives=self.chance.random() < 0.5):
            self.copier(self.topic, *self.options)

    def copy(self) -> None:
        self.run(*self.chance.choice([(), ("--check",), ("--verify",)]))

    def promote(self) -> None:
        self.is_promoted |= self.run("--promote")

    def fail_over(self) -> None:
        before = self.values()
        if self.copier(self.topic, "--failover", "--yes")[0] == 0:
            self.is_promoted = True
        assert (self.values(), self.target.is_mirror(self.topic)) == (before, False)

    def go_back(self) -> None:
        if self.is_promoted:
            self.source, self.target, self.copier = self.target, self.source, self.copier.back
            self.options, self.is_promoted, self.own = ("--renumber",), False, set()

    def run(self, *words: str) -> bool:
        before = set().union(*self.values())
        code, said = self.copier(self.topic, *self.options, *words)
        log.info("%s exits with %d: %s%s", words, code, said, self.values())
        if code == 0:
            self.successes += 1
            self.compare()
        elif "you may delete it on the target" in said:
            with Admin(self.target.address) as admin:
                admin.delete_topic(self.topic)
            self.is_promoted = False
        elif "in the other direction, with --append-late" in said:
            self.copier.back(self.topic, "--append-late")
        elif "add --append-late" in said and "--append-late" not in words:
            self.run("--append-late")
        elif "--verify finds out" in said and "--verify" not in words:
            self.run("--verify")
        elif "--failover" in said and self.chance.random() < 0.5:
            self.fail_over()

        assert set().union(*self.values()) == before, "a run or its advice has lost records"
        return code == 0

    def compare(self) -> None:
        theirs, ours = self.values()
        assert len(set(ours)) == len(ours), "a record was doubled"
        assert set(theirs) - set(ours) <= self.purged, "the target lacks records"
        assert set(ours) - set(theirs) <= self.purged | self.own, "the source has lost records unnoticed"

        if not self.is_promoted and committed(self.source.address, self.topic) is not None:
            unread = [{each.value.decode() for each in self.unread(site)} for site in (self.source, self.target)]
            assert unread[0] - unread[1] <= self.purged, "the group would skip records"


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", seeds(1, 100))
def test_exit_code_0_means_equal_results_and_no_advice_loses_records(seed, tmp_path, monkeypatch, capsys):
    hurry(monkeypatch.setattr)
    monkeypatch.setattr(transfer, "QUIET_S", 0)
    monkeypatch.setattr(journal, "TAKEOVER_S", 0)
    monkeypatch.setattr(journal, "MAX_SPARE_RECORDS", 5)
    monkeypatch.setattr(chains, "SPANS_PER_BLOCK", 2)
    chance = random.Random(seed)
    successes = 0

    with ExitStack() as stack:
        sites = [stack.enter_context(Site(tmp_path / name)) for name in ("old", "new")]
        for number in range(MOVES):
            move = Move(
                f"t{number}", *sites, Copier(*(site.address for site in sites), tmp_path, stack, capsys), chance
            )
            move.write()
            for site in sites:
                site.back_up()

            steps = [move.write, move.write, move.copy, move.promote, move.go_back, move.consume] * 2
            steps += [move.follow, move.interrupt, move.fail_over, move.back_up, move.mishap, move.mishap, move.purge]
            for step in chance.choices(steps, k=STEPS):
                log.info("%s: %s", move.topic, step.__name__)
                step()
            move.promote()
            successes += move.successes

    assert successes
