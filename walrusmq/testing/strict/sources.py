"""Who decides whether a test broker is strict, and in which order."""

from dataclasses import dataclass

from walrusmq.testing.strict.delays import Choice, Delay, chosen_delays

NO_MARK = Choice()


@dataclass(slots=True)
class StrictnessSources:
    """The first source that says something wins: the broker's arguments, then the test's mark, then the project."""

    arguments: Choice
    project: Choice
    """As it was when the broker was created."""
    are_arguments_options: bool = False
    """A broker that all tests share has pytest's options as its arguments. A test's mark wins over those."""

    def delays(self, mark: Choice = NO_MARK) -> frozenset[Delay]:
        """The delays during a test with this mark."""
        if self.are_arguments_options:
            return chosen_delays(mark, self.arguments, self.project)
        return chosen_delays(self.arguments, mark, self.project)
