"""The simulated nodes' state machine: a value for each key, and the ordered list of applied commands."""

import json
from typing import NamedTuple

REGISTER = "register-"
END = "end-"
SESSION_KEY = "live"
"""Keys of this kind record whether a node is live."""


class Command(NamedTuple):
    """Set a key. Ids are never reused, so a command that is applied twice can be detected."""

    command_id: str
    key: str
    value: str

    def encode(self) -> bytes:
        """The payload of an entry."""
        return f"{self.command_id} {self.key} {self.value}".encode()

    @property
    def session_of(self) -> int | None:
        """The node whose session this begins or ends; None for any other command."""
        return int(self.key.removeprefix(SESSION_KEY)) if self.key.startswith(SESSION_KEY) else None

    @property
    def is_registration(self) -> bool:
        """Whether it begins a session; the incarnation is the command's index."""
        return self.value.startswith(REGISTER)

    @property
    def token(self) -> str:
        """Distinguishes registrations of the same node."""
        return self.value.removeprefix(REGISTER)

    @property
    def ended_incarnation(self) -> int:
        """The incarnation that it ends."""
        return int(self.value.removeprefix(END))


def decode_command(payload: bytes) -> Command:
    """Read a payload."""
    return Command(*payload.decode().split(" "))


class Image:
    """The result of applying the entries up to ``applied_index``."""

    def __init__(self) -> None:
        self.applied_index = 0
        self.values: dict[str, str] = {}
        self.commands: list[str] = []
        """The ids of the commands that have been applied."""
        self.live: dict[str, tuple[int, str]] = {}
        """The incarnation of each node that is live, with its registration's token."""

    def apply(self, index: int, command: Command | None) -> None:
        """Apply the next entry. None stands for an entry that is internal to Raft."""
        assert index == self.applied_index + 1, "entries are applied one after the other"
        self.applied_index = index
        if command is not None:
            self.values[command.key] = command.value
            self.commands.append(command.command_id)
            self._follow_session(index, command)

    def _follow_session(self, index: int, command: Command) -> None:
        if command.session_of is None:
            return
        node_id = str(command.session_of)
        if command.is_registration:
            self.live[node_id] = index, command.token
        elif self.live.get(node_id, (-1, ""))[0] == command.ended_incarnation:
            del self.live[node_id]

    def dump(self) -> bytes:
        """The image as bytes: equal images give equal bytes."""
        return json.dumps([self.applied_index, self.values, self.commands, self.live], sort_keys=True).encode()

    def restore(self, data: bytes) -> None:
        """Replace the image with the one in these bytes."""
        self.applied_index, self.values, self.commands, live = json.loads(data)
        self.live = {node_id: (incarnation, token) for node_id, (incarnation, token) in live.items()}
