"""The sequence of kills in ``assert_survives_crashes``. It runs in the test's thread, and calls the test's functions.

After each kill, the service starts again, and all earlier inputs must get results before the next kill. So a loss is
blamed on the right kill.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from random import Random
from signal import Signals
from typing import TYPE_CHECKING, Any

from walrusmq.runtime.system.process_tree import STOP_SIGNALS
from walrusmq.runtime.timing import clocks
from walrusmq.testing.crashes import failures
from walrusmq.testing.crashes.failures import Failure, Kill, NoVerdict, listed
from walrusmq.testing.crashes.inputs import BATCH_RECORDS, Inputs, whole_batches
from walrusmq.testing.crashes.options import Options, input_number
from walrusmq.testing.crashes.progress import report_pass, report_step
from walrusmq.testing.crashes.status import SIGNAL_NAMES, Moment, Status
from walrusmq.testing.errors import Unreachable, shown
from walrusmq.testing.process.handles import Handle
from walrusmq.testing.process.unpatched import running_library, sleep

if TYPE_CHECKING:
    from walrusmq.testing.crashes.supervisor import Supervisor

__tracebackhide__ = True

POLL_S = 0.05
PAUSE_PER_READING = 2
"""Reading the results may slow the service down, so a pause this many times as long follows."""
MAX_PAUSE_S = 0.5
GRACE_POLLS = 30
"""How often the results are read during the grace period."""
FIRST_RUN_S = 1.0
"""How long the first run reads, unless it has a result or commits before."""
QUIET_S = 0.03
"""The test leaves the broker alone for at least this long before a random kill, so that it doesn't bias the moment."""
MAX_BURST = 512
"""The most inputs that a fast service gets on top before a random kill, so that the kill finds it busy."""
RANDOM_KILLS_PER_SIGNAL = 5
"""For this many random kills, each signal comes once at a random moment."""
SIGNAL_STALL_S = 1.0
"""How long output stays stalled after a signal. A service that doesn't wait for it commits in this time."""
OTHER_GROUP_S = 15.0
"""Once another group reads the topic, the service has this long to start the one that the test has named."""
PATIENCE_S = 3.0
"""After this long, the log says which results are late, and a result that has vanished counts as replaced."""
MORE_COMMIT_KILLS = 4
"""One kill at a commit finds most mistakes. But threads that finish out of order can be lucky."""
COMMIT_TIMER_S = 1.0
"""A commit that takes this long comes from a timer, whose mistakes a stall has already shown."""
MAX_OUTPUT_TOPICS = 3
"""Up to this many output topics get their own kills."""
MISTAKES_IN_RESULTS = (TypeError, NameError, AttributeError, Unreachable)
"""These errors of ``results`` end the test. Others may pass, as when the service hasn't created its table yet."""

MIN_SPAN_S = 0.3
MAX_EXTRA_SPAN_S = 1.0
"""A service's cycle is longer than its pause between results, by the time that it takes to store them."""


class CrashTest:
    """One crash test. ``supervisor`` refers to the `Supervisor` in the brokers' process."""

    def __init__(self, supervisor: Handle[Supervisor], options: Options) -> None:
        self.warnings: list[str] = []
        """What a pass hasn't covered."""
        self._handle = supervisor
        self._supervisor = supervisor.methods
        self._options = options
        self._inputs = Inputs()
        self._partition_count = 0
        self._kills: list[Kill] = []
        self._results_error: Exception | None = None
        """The error of the latest call of ``results``."""
        self._resumes_without_commits = False
        self._has_plain_inputs = False
        self._has_had_results = False
        self._schedule = Schedule(options.seed)
        self._burst = 0
        self._reading_s = 0.0
        """How long the latest call of ``results`` took."""
        self._began_s = clocks.steady_s()
        self._status: Status

    def run(self) -> None:
        """Carry out all kills. Raises AssertionError."""
        try:
            self._partition_count = self._supervisor.open()
            self._inputs.unread_partitions = set(range(self._partition_count))
            self._read_results()
            self._crash_at_each_moment()
        except Failure as failure:
            self._supervisor.kill()  # this waits for the rest of the output
            hint = failures.SCHEMA_HINT if isinstance(failure, NoVerdict) and self._may_expect_schema() else ""
            message = failures.describe_failure(f"{failure}{hint}", self._options.seed, self._supervisor.output())
            raise AssertionError(message) from self._results_error
        finally:
            self._handle.clean_up("close")

        if unread := sorted(self._inputs.unread_partitions):
            self.warnings.append(f"the service doesn't read the partitions {unread} of {self._options.topic!r}")

        input_count = len(self._inputs.result_counts)
        report_pass(failures.describe_pass(self._kills, input_count, len(self._inputs.repeated()), self._options.seed))

    def _may_expect_schema(self) -> bool:
        """Whether the service has got inputs without a schema, and could use none of them."""
        return self._has_plain_inputs and not self._has_had_results

    def _crash_at_each_moment(self) -> None:
        # The kills that find the most come first, because a loss costs a whole grace period on top.
        self._crash_before_first_commit()
        self._crash_at_commit()

        output_topics = sorted(self._status.behaviour.output_topics)
        self._crash_in_stalls(output_topics)
        has_stalled = bool(output_topics) or self._options.stall is not None
        self._inputs.fit_backlog()
        self._burst = self._inputs.most_recent_results // 4
        if has_stalled:  # otherwise only the kills at commits find a commit timer, and they need a busy service
            self._inputs.drop_extra_backlog()

        for signal in STOP_SIGNALS:
            self._stop_at_each_moment(signal, has_kafka_output=bool(output_topics))

        for _ in range(MORE_COMMIT_KILLS):
            waited_s = self._crash_at_commit()
            if has_stalled and waited_s > COMMIT_TIMER_S:
                break

        self._inputs.drop_extra_backlog()
        for topic in output_topics[:MAX_OUTPUT_TOPICS]:
            self._crash_at_produce(topic)
        for share in self._schedule.draw_shares(self._options.random_kills):
            self._crash_at_random(share)

    def _crash_before_first_commit(self) -> None:
        self._start(kill_moment=Moment.BEFORE_COMMIT)

        # To cause a duplicate, the kill must come between a result and its commit.
        limit_s = FIRST_RUN_S if self._options.allows_duplicates else self._options.timeout_s
        self._feed_until(lambda: self._status.is_killed or bool(self._inputs.result_counts), limit_s)
        self._kill_and_recover(Moment.BEFORE_COMMIT)

    def _crash_at_commit(self) -> float:
        """Returns how many seconds it has waited for the commit."""
        has_waited_in_vain = any(kill.moment is Moment.RANDOM for kill in self._kills)
        if self._keeps_own_offsets() and has_waited_in_vain:
            self._crash_at_random(*self._schedule.draw_shares(1))
            return 0.0

        # A service with offsets of its own gets the time to save them once.
        limit_s = self._options.stall_s if self._keeps_own_offsets() else self._options.timeout_s
        began_s = clocks.steady_s()
        self._supervisor.kill_at(Moment.AT_COMMIT)
        has_committed = self._feed_until(lambda: self._status.is_killed, limit_s)
        waited_s = clocks.steady_s() - began_s

        self._kill_and_recover(Moment.AT_COMMIT if has_committed else Moment.RANDOM)
        if not has_committed and not self._keeps_own_offsets():
            raise self._timed_out(f"committed nothing as the group {self._options.group!r}")
        return waited_s

    def _keeps_own_offsets(self) -> bool:
        """Whether the service doesn't commit, and finds its position without the group's offsets."""
        behaviour = self._status.behaviour
        if behaviour.commit_offsets:
            return False
        return self._resumes_without_commits or not behaviour.groups

    def _crash_at_produce(self, topic: str) -> None:
        self._supervisor.kill_at(Moment.AT_PRODUCE, topic)
        first_new = len(self._inputs.positions) + self._inputs.usual_backlog

        # Results for newer inputs show that the service rarely writes to this topic.
        def is_over() -> bool:
            return self._status.is_killed or max(self._inputs.result_counts, default=0) > first_new

        self._feed_until(is_over, self._options.timeout_s)
        self._kill_and_recover(Moment.AT_PRODUCE if self._status.is_killed else Moment.RANDOM)

    def _crash_in_stalls(self, output_topics: list[str]) -> None:
        """Stall one output at a time, because a service that waits for one may not wait for another."""
        if self._options.stall is not None:
            self._crash_in_own_stall(self._options.stall)

        if 1 < len(output_topics) <= MAX_OUTPUT_TOPICS:
            for topic in output_topics:
                self._crash_in_kafka_stall([topic])
        elif output_topics:
            self._crash_in_kafka_stall(None)

    def _crash_in_kafka_stall(self, topics: list[str] | None) -> None:
        self._supervisor.stall(topics, self._options.stall_s)
        self._wait_in_stall()
        self._kill_and_recover(Moment.STALLED)

    def _crash_in_own_stall(self, stall: Callable[[], AbstractContextManager[object]]) -> None:
        with stall():
            self._wait_in_stall()
            self._supervisor.kill()

        self._read_results()
        if not self._inputs.missing:
            raise NoVerdict("stall had no effect, since all inputs that were sent during it got their results")
        self._kill_and_recover(Moment.STALLED)

    def _wait_in_stall(self) -> None:
        """Give the service time to commit what it can't store. The results aren't read, because they may be locked."""
        self._send(whole_batches(self._inputs.usual_backlog))

        # A service may exit when its output fails. That is as good as a kill.
        ends_s = clocks.steady_s() + self._options.stall_s
        while clocks.steady_s() < ends_s and self._supervisor.status().exit_status is None:
            sleep(POLL_S)

    def _crash_at_random(self, share: float) -> None:
        """A kill that finds the service idle proves little, so it is repeated with more inputs."""
        while True:
            self._wait_for_moment(share)
            self._supervisor.kill()
            self._read_results()
            was_busy = self._inputs.count_backlog() > 0
            self._kill_and_recover(Moment.RANDOM)

            if was_busy or self._burst >= MAX_BURST:
                return
            self._burst = max(BATCH_RECORDS, 2 * self._burst)

    def _wait_for_moment(self, share: float) -> None:
        """Keep the service busy up to this point of its cycle."""
        ends_s = clocks.steady_s() + find_delay_s(share, self._inputs.result_pause_s)
        feeding_s = POLL_S + (1 + PAUSE_PER_READING) * self._reading_s
        self._feed_until(lambda: False, ends_s - clocks.steady_s() - feeding_s)
        sleep(max(0, ends_s - clocks.steady_s()))

        self._send(self._inputs.shortfall(clocks.steady_s()) + self._burst)
        sleep(QUIET_S * (1 + share))

    def _stop_at_each_moment(self, signal: Signals, *, has_kafka_output: bool) -> None:
        """Stop the service in the middle of its work, as a deploy does. That runs its cleanup, which no kill does."""
        if self._options.stall is not None:
            self._stop_in_own_stall(signal, self._options.stall)

        # Each further stop of a service that doesn't exit would cost the whole time limit.
        if has_kafka_output and not self._stop_in_kafka_stall(signal):
            return

        count = self._options.random_kills // RANDOM_KILLS_PER_SIGNAL
        if not has_kafka_output:
            count += 1  # no stop has let the service finish its cleanup yet
        for share in self._schedule.draw_shares(count):
            self._wait_for_moment(share)
            self._send_signal(signal)
            if not self._finish_stop(Moment.RANDOM, signal):
                return

    def _stop_in_own_stall(self, signal: Signals, stall: Callable[[], AbstractContextManager[object]]) -> None:
        """The end of such a stall may fail what waits in it, so the service must be dead by then."""
        with stall():
            self._send(whole_batches(self._inputs.usual_backlog))
            sleep(find_delay_s(1, self._inputs.result_pause_s))
            self._send_signal(signal)
            self._wait_for_exit(SIGNAL_STALL_S)
            self._supervisor.kill()
        self._kill_and_recover(Moment.STALLED, signal)

    def _stop_in_kafka_stall(self, signal: Signals) -> bool:
        """Returns whether the service has exited by itself."""
        self._supervisor.stall(None, self._options.timeout_s)
        limit_s = SIGNAL_STALL_S + find_delay_s(1, self._inputs.result_pause_s)
        is_stalled = self._feed_until(lambda: self._status.is_output_held, limit_s)

        # A service may commit first, and wait for its output afterwards. Its time could run out in between.
        if is_stalled:
            self._supervisor.kill_at(Moment.AT_COMMIT)
        self._send_signal(signal)
        self._wait_for_exit(SIGNAL_STALL_S)
        self._supervisor.end_stall()
        return self._finish_stop(Moment.STALLED if is_stalled else Moment.RANDOM, signal)

    def _send_signal(self, signal: Signals) -> None:
        try:
            self._supervisor.send_signal(signal.value)
        except OSError as error:
            self.warnings.append(f"{SIGNAL_NAMES[signal]} didn't reach the service: {error}")

    def _wait_for_exit(self, limit_s: float) -> bool:
        ends_s = clocks.steady_s() + limit_s
        while not self._supervisor.status().has_ended:
            if clocks.steady_s() > ends_s:
                return False
            sleep(POLL_S)
        return True

    def _finish_stop(self, moment: Moment, signal: Signals) -> bool:
        """Give the service its time to exit, and start it again. Returns whether it has exited by itself."""
        limit_s = self._options.stop_timeout_s
        has_exited = self._wait_for_exit(limit_s)
        if not has_exited:
            self._report(f"the service still runs {limit_s:g} s after {SIGNAL_NAMES[signal]}, so it is killed")

        self._kill_and_recover(moment, signal)
        return has_exited

    def _kill_and_recover(self, moment: Moment, signal: Signals | None = None) -> None:
        """Kill the service unless it is dead, start it again, and judge the results."""
        self._supervisor.kill()
        kill = Kill(
            number=len(self._kills) + 1,
            moment=moment,
            signal=signal,
            committed_offsets=self._supervisor.committed_offsets(),
            stored_results=self._inputs.result_counts,
        )
        self._kills.append(kill)
        self._report(f"kill {kill}, after {len(self._inputs.positions)} inputs")

        self._send(BATCH_RECORDS)  # input goes on while a service is down
        self._start()
        self._wait_for_results(kill)

        if not self._options.allows_duplicates:
            self._fail_if_repeated(kill)
        if any(self._status.start_offsets.values()) and not any(kill.committed_offsets.values()):
            self._resumes_without_commits = True

    def _fail_if_repeated(self, kill: Kill) -> None:
        repeated = self._inputs.repeated()
        if since_restart := {number for number in repeated if number >= self._inputs.first_of_run}:
            advice = "If that is intended, let results() return only one kind of result"
            raise NoVerdict(f"the service needed no crash to repeat the result of {listed(since_restart)}. {advice}")
        if repeated:
            raise failures.repeats(repeated, kill)

    def _start(self, kill_moment: Moment | None = None) -> None:
        """Start the service, and wait until it reads."""
        try:
            self._supervisor.start(kill_moment)
        except OSError as error:
            raise NoVerdict(f"the service can't be started: {error}") from None

        ends_s = clocks.steady_s() + self._options.timeout_s
        self._refresh_status()
        while not self._status.start_offsets:
            if clocks.steady_s() > ends_s:
                raise self._timed_out(f"didn't read {self._options.topic!r}")
            sleep(POLL_S)
            self._refresh_status()

        self._wait_for_group()
        if self._status.behaviour.is_share_group:
            self._wait_for_share_partitions()
        self._inputs.begin_run(clocks.steady_s())

    def _wait_for_group(self) -> None:
        """A service may read the topic with several groups, and another may be the first to start."""
        group = self._options.group
        ends_s = clocks.steady_s() + min(OTHER_GROUP_S, self._options.timeout_s)
        while (groups := self._status.behaviour.groups) and group not in groups:
            if clocks.steady_s() > ends_s:
                raise NoVerdict(f"the service reads as the group {min(groups)!r}, not {group!r}")
            sleep(POLL_S)
            self._refresh_status()

    def _wait_for_share_partitions(self) -> None:
        """A share group skips what a partition gets before its first fetch, and a key may choose any partition."""
        needed = self._partition_count if self._options.key else 1
        ends_s = clocks.steady_s() + self._options.timeout_s
        while not self._status.start_offsets or len(self._supervisor.committed_offsets()) < needed:
            if clocks.steady_s() > ends_s:
                raise self._timed_out(f"didn't read all partitions of {self._options.topic!r}")
            sleep(POLL_S)
            self._refresh_status()

    def _wait_for_results(self, kill: Kill) -> None:
        """Wait until the inputs from before the restart have results. Each of those results renews the time limits."""
        inputs = self._inputs
        options = self._options
        awaited = inputs.missing_from_earlier_runs()
        arrived: set[int] = set()
        progress_s = clocks.steady_s()
        pause_s = POLL_S
        has_reported = False

        while True:
            now_s = clocks.steady_s()  # before the results are read, which may take long
            self._feed(pause_s)
            missing = inputs.missing_from_earlier_runs()
            if not missing and self._has_new_results():
                return

            awaited |= missing  # a service may drop its results at the start, and rebuild them
            if newly_arrived := awaited - missing - arrived:
                arrived |= newly_arrived
                progress_s = clocks.steady_s()

            if not has_reported and (late := inputs.overtaken_by(now_s - PATIENCE_S)):
                has_reported = True
                self._report_late(late)

            limit_s = options.timeout_s
            if missing and missing <= inputs.overtaken_by(now_s):
                limit_s += options.grace_s
                pause_s = max(POLL_S, options.grace_s / GRACE_POLLS)
                if now_s > progress_s + options.grace_s:
                    self._fail_if_lost(missing, kill, now_s)

            if now_s > progress_s + limit_s:
                raise self._timed_out(f"stored no result for {listed(missing or inputs.missing)}")

    def _report_late(self, late: set[int]) -> None:
        text = f"later inputs have results, but not {listed(late)}. Waiting for up to {self._options.grace_s:g} s"
        if max(late) >= self._inputs.first_of_run:
            text += ". No kill has caused this: if the service filters its inputs, send only those that get results"
        self._report(text)

    def _has_new_results(self) -> bool:
        """Whether this run has got beyond the records that it may repeat."""
        newest = self._inputs.newest_results
        return bool(newest) and (self._options.allows_duplicates or newest.keys() >= self._inputs.partitions_of_run())

    def _fail_if_lost(self, missing: set[int], kill: Kill, now_s: float) -> None:
        """Raise if the service has left all these inputs behind, a whole grace period ago."""
        grace_s = self._options.grace_s
        if self._results_error is not None or not missing <= self._inputs.overtaken_by(now_s - grace_s):
            return

        lost = {number: self._inputs.positions[number] for number in missing}
        committed = self._supervisor.committed_offsets()
        for partition, offset in lost.values():
            is_skipped = offset < self._status.start_offsets.get(partition, 0)
            if not (is_skipped or offset < committed.get(partition, 0) or self._keeps_own_offsets()):
                return  # another restart would bring it back

        if without_crash := self._inputs.overtaken_by(now_s - grace_s / 2) - missing:
            raise NoVerdict(f"even without a crash, there is no result for {listed(without_crash)}")
        raise failures.loss(lost, kill, self._status, grace_s)

    def _feed_until(self, condition: Callable[[], bool], limit_s: float) -> bool:
        ends_s = clocks.steady_s() + limit_s
        while not condition():
            if clocks.steady_s() > ends_s:
                return False
            self._feed(POLL_S)
        return True

    def _feed(self, pause_s: float) -> None:
        """Top up the backlog, let the service work, and look at what it has done."""
        self._send(self._inputs.shortfall(clocks.steady_s()))
        sleep(max(pause_s, min(PAUSE_PER_READING * self._reading_s, MAX_PAUSE_S)))

        began_s = clocks.steady_s()
        self._read_results()
        self._reading_s = clocks.steady_s() - began_s
        self._refresh_status()

    def _send(self, count: int) -> None:
        planned = self._inputs.plan(count, sorted(self._status.start_offsets))
        records = [self._options.build_input(number, partition) for number, partition in planned.items()]
        self._has_plain_inputs |= self._options.serialize is None and any(map(_is_plain, records))
        if records:
            self._inputs.add(self._supervisor.send(records))

    def _read_results(self) -> None:
        try:
            results = self._options.read_results()
        except MISTAKES_IN_RESULTS:
            raise
        except Exception as error:
            self._results_error = error
            return
        self._results_error = None

        result_counts = Counter(map(input_number, results))
        self._has_had_results |= bool(result_counts)
        if unsent := result_counts.keys() - self._inputs.positions.keys():
            raise NoVerdict(f"results() names {listed(unsent)}, which this test hasn't sent")
        self._inputs.update(result_counts, clocks.steady_s())

        if replaced := self._inputs.vanished_by(clocks.steady_s() - min(PATIENCE_S, self._options.grace_s)):
            advice = "If results replace each other, as in an upsert, give each input an id of its own"
            raise NoVerdict(f"without a crash, the result of {listed(replaced)} has disappeared. {advice}")

    def _refresh_status(self) -> None:
        self._status = self._supervisor.status()
        self._inputs.unread_partitions -= self._status.start_offsets.keys()
        if self._status.exit_status is not None and not self._status.is_killed:
            raise NoVerdict(f"the service has exited with status {self._status.exit_status}{self._after_kill()}")

        if self._status.behaviour.has_survived:
            raise NoVerdict("the service has survived its kill, as a container or a daemon does")

    def _report(self, text: str) -> None:
        report_step(f"{clocks.steady_s() - self._began_s:.1f} s: {text}")

    def _timed_out(self, what: str) -> NoVerdict:
        reason = f"the service {what} within {self._options.timeout_s:g} s{self._after_kill()}"
        if self._results_error is not None:
            reason += f". results() raises {shown(self._results_error)}"
        if running_library() is not None:
            reason += ". This call blocked the event loop: if the service needs that, use asyncio.to_thread"
        return NoVerdict(reason)

    def _after_kill(self) -> str:
        """Names the last kill, unless the service has never worked."""
        if self._kills and self._inputs.result_counts:
            return f" (the last kill was {self._kills[-1]})"
        return ""


def _is_plain(record: Mapping[str, Any]) -> bool:
    """A value that the test has encoded with a registry's schema begins with a zero."""
    return bool(record["value"][:1] != b"\0")


class Schedule:
    """Chooses each random moment as a *share*: a number from 0 to 1 that stands for a point in the service's cycle."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)

    def draw_shares(self, count: int) -> list[float]:
        """One share from each of ``count`` equal parts, in random order, so that they can't all miss a long gap."""
        shares = [(part + self._random.random()) / count for part in range(count)]
        self._random.shuffle(shares)
        return shares


def find_delay_s(share: float, result_pause_s: float) -> float:
    """How long after a result a kill comes, for a service that pauses this long between results."""
    span_s = result_pause_s + min(result_pause_s, MAX_EXTRA_SPAN_S)
    return share * max(span_s, MIN_SPAN_S)
