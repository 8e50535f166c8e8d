"""The rules for consumer groups (KIP-848) and share groups, from a node's settings and a group's configs."""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from walrusmq.broker.groups.assigned.assignors import ASSIGNORS, SHARE_ASSIGNORS, Assignor
from walrusmq.broker.groups.assigned.subscriptions import MaySee, TopicChanges
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.group_configs import number

#: If the configured heartbeat interval isn't below the session timeout, the timeout divided by this is used instead.
HEARTBEATS_PER_SESSION = 3


class Timing(NamedTuple):
    """How often a group's members must send heartbeats."""

    session_timeout_ms: int
    heartbeat_interval_ms: int


class GroupRules:
    """The limits, timeouts and assignors that apply to all of a node's groups of one type."""

    def __init__(
        self,
        group_type: str,
        topics: TopicChanges,
        settings: Settings,
        assignors: Mapping[str, Assignor],
        delay_s: Callable[[], float],
    ) -> None:
        self.delay_s = delay_s
        """Returns about how long this node takes to answer a heartbeat now."""
        self.image = topics.image
        self.topics = topics
        self._size_setting = f"group.{group_type}.max.size"
        self.assignors = assignors
        """The assignors that members may ask for. The first is the default."""
        self._session_config = f"{group_type}.session.timeout.ms"
        self._interval_config = f"{group_type}.heartbeat.interval.ms"
        self._settings = settings

    @property
    def max_size(self) -> int:
        """The limit on a group's members."""
        return int(self._settings.value(self._size_setting))

    @property
    def takes_shortcuts(self) -> bool:
        """Whether heartbeats are quicker after a change, and a member that seems replaced loses its session early."""
        return not self._settings.keeps_heartbeat_intervals

    def timing(self, group_id: str) -> Timing:
        """Return a group's current session timeout and heartbeat interval."""
        configs = self.image.group_configs.get(group_id, {})
        session_ms = number(self._session_config, configs, self._settings)
        interval_ms = number(self._interval_config, configs, self._settings)
        if interval_ms >= session_ms:
            interval_ms = max(session_ms // HEARTBEATS_PER_SESSION, 1)
        return Timing(session_ms, interval_ms)


class ConsumerRules(GroupRules):
    """The rules of consumer groups. ``of_share_groups`` has those of share groups, with the same `TopicChanges`."""

    def __init__(
        self, image: ImageState, settings: Settings, may_see: MaySee, delay_s: Callable[[], float] = lambda: 0.0
    ) -> None:
        super().__init__("consumer", TopicChanges(image, may_see, settings), settings, ASSIGNORS, delay_s)
        self.of_share_groups = GroupRules("share", self.topics, settings, SHARE_ASSIGNORS, delay_s)
        self.read_settings()

    def read_settings(self) -> None:
        """Parse the settings for assignors and migration. The cluster's values can change while the node runs."""
        # Kafka's setting also accepts the names of Java classes
        names = self._settings.group_consumer_assignors.lower().split(",")
        short_names = (name.strip().rpartition(".")[2].removesuffix("assignor") for name in names)
        self.assignors = {name: ASSIGNORS[name] for name in short_names if name in ASSIGNORS} or ASSIGNORS

        policy = self._settings.group_consumer_migration_policy.strip().lower()
        self.may_upgrade = policy in ("bidirectional", "upgrade")
        self.may_downgrade = policy in ("bidirectional", "downgrade")
        self.may_mix = policy != "disabled"
        """Whether classic members may join a consumer group."""
