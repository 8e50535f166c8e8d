"""The exception that a world raises when an invariant is broken."""


class Violation(Exception):
    """``check`` names what was broken; the text says how."""

    def __init__(self, check: str, text: str) -> None:
        super().__init__(f"{check}: {text}")
        self.check = check


def hold(condition: bool, check: str, text: str) -> None:
    """Raise Violation unless the condition holds."""
    if not condition:
        raise Violation(check, text)
