"""A resource that many clients share, without any of them being able to starve the others."""


class FairBudget:
    """Tracks how much of a resource each owner has reserved, in bytes or any other unit.

    An owner may reserve more while it holds less than what is free. So the first greedy owner gets half of the
    capacity, the next gets half of the rest, and there is always room for a new owner. Network switches divide their
    buffers in this way (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches",
    1998).
    """

    __slots__ = ("_held", "capacity", "used")

    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        self.used = 0
        self._held: dict[str, int] = {}

    def held_by(self, owner: str) -> int:
        """How much of the budget an owner holds."""
        return self._held.get(owner, 0)

    def has_room(self, owner: str, more: int) -> bool:
        """Whether an owner may take this much more."""
        return self.held_by(owner) + more <= self.capacity - self.used - more

    def reserve(self, owner: str, amount: int) -> None:
        """Add to an owner's share, even if there is no room."""
        self.used += amount
        self._held[owner] = self._held.get(owner, 0) + amount

    def give_back(self, owner: str, amount: int) -> None:
        """Subtract from an owner's share."""
        left = self._held.get(owner, 0) - amount
        assert left >= 0, "more was released than reserved"
        self.used -= amount
        if left:
            self._held[owner] = left
        else:
            self._held.pop(owner, None)
