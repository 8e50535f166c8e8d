"""A FastStream broker that runs on WalrusMQ's clients. Needs the ``faststream`` extra.

FastStream's Kafka broker already has routers, middlewares, AsyncAPI and a test client. This package keeps all that, and
replaces only the three aiokafka clients underneath. Each *driver* wraps one of our clients in the aiokafka methods
that FastStream calls.
"""

import ssl
from collections.abc import Callable, Iterable
from functools import partial, wraps
from typing import TYPE_CHECKING, Any

from walrusmq._extras import the_extra
from walrusmq.client import Admin, BrokerError, Producer
from walrusmq.client.failures.policy import DEFAULT_RETRY_DELAY_MS, ErrorTypes, Policy
from walrusmq.protocol.error_codes import ErrorCode

try:
    import aiokafka.partitioner
    from faststream import AckPolicy
    from faststream.kafka import KafkaBroker
    from faststream.kafka.helpers.admin import AdminService, CreateResult
except ModuleNotFoundError as error:
    error.add_note(f"walrusmq.faststream needs {the_extra('faststream')}")
    raise

from walrusmq.faststream.consumer_driver import ConsumerDriver, MarkHandled
from walrusmq.faststream.options import note_stated_policy, pick, refuse
from walrusmq.faststream.producer_driver import ProducerDriver

__all__ = ["WalrusBroker"]

CONNECTION = (
    "bootstrap_servers",
    "client_id",
    "request_timeout_ms",
    "ssl_context",
    "sasl_mechanism",
    "sasl_plain_username",
    "sasl_plain_password",
    "sasl_oauth_token_provider",
)
PRODUCER = ("compression_type", "linger_ms", "key_serializer", "value_serializer")
"""Options that have the same name and meaning in FastStream and in the clients."""


class WalrusBroker(KafkaBroker):
    """Takes the place of ``faststream.kafka.KafkaBroker``, with the same arguments, for any Kafka broker.

    Unless a subscriber has an ``ack_policy``, a message whose handler or publisher fails isn't committed. It is
    treated as in `Consumer.process`.

    It differs from ``KafkaBroker`` in these ways:

    - Publishing is idempotent, with ``acks="all"`` and lz4, unless you choose otherwise.
    - With automatic acknowledgement, the group resumes at the first message whose handler didn't end, after a shutdown,
      a crash or a rebalance.
    - Without an ``ack_policy``, a failed message or batch is retried, and its partition pauses meanwhile. Each message
      of a batch becomes a dead letter. Without ``group_id`` and ``dead_letter``, reading goes on after the retries.
    - ``NackMessage`` counts as a failure there. ``AckMessage``, ``RejectMessage``, ``SkipMessage``, and a message that
      no filter takes, count as handled.
    - A router's subscriber can't state ``ACK_FIRST``, because FastStream doesn't keep that. State it for the router, or
      use ``ACK``.
    - A commit waits for what handlers have published with ``no_confirm``. If that fails, the commits stop until you
      retrieve the error from its future.
    - ``auto_offset_reset="latest"`` only says where a new group begins.
    - A handler's ``message.consumer`` has the calls of aiokafka's consumer. But ``subscribe``, ``assign`` and
      ``unsubscribe`` raise a ``SetupError``, and so do ``getone`` and ``getmany`` with partitions.
      ``last_poll_timestamp`` is the time of the partition's last message.
    - ``max_poll_interval_ms`` is enforced unless it has FastStream's default.
    - An error in a rebalance ``listener`` is logged, and reading continues.
    - ``publish_batch`` sends each message to the partition of its own key.
    - Options that tune aiokafka's internals have no effect, such as ``max_batch_size``, ``fetch_max_bytes`` and
      ``retry_backoff_ms``.
    - These raise a ``SetupError``: ``transactional_id``, ``partitioner``, ``auto_offset_reset="none"``, and
      ``partitions`` together with ``group_id``.

    Args:
        bootstrap_servers: The address of a broker, or a list of them.
        retries: How many more attempts a message gets before it becomes a dead letter.
        retry_delay_ms: The first pause between two attempts. The pauses double up to ten seconds.
        outage_ms: The pause before the last retry, if it shall be longer.
        outage_errors: The exceptions that are no message's fault. They use up no retry.
        dead_letter: The topic for the dead letters. Without it, a group retries a message until it succeeds.
        **kwargs: The other arguments of ``KafkaBroker``.
    """

    def __init__(
        self,
        bootstrap_servers: str | Iterable[str] = "localhost",
        *,
        retries: int = 0,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        outage_ms: int | None = None,
        outage_errors: ErrorTypes = (),
        dead_letter: str | None = None,
        **kwargs: Any,
    ) -> None:
        self._policy = Policy.of(
            retries=retries,
            retry_delay_ms=retry_delay_ms,
            outage_ms=outage_ms,
            outage_errors=outage_errors,
            dead_letter=dead_letter,
        )
        super().__init__(bootstrap_servers, **kwargs)

    if not TYPE_CHECKING:  # hidden, so that type checkers keep FastStream's overloads

        @wraps(KafkaBroker.subscriber)
        def subscriber(self, *args: Any, **kwargs: Any) -> Any:
            subscriber = super().subscriber(*args, **kwargs)
            if isinstance(kwargs.get("ack_policy"), AckPolicy):
                note_stated_policy(subscriber)
            return subscriber

    async def _connect(self) -> Callable[..., Any]:
        options = self._connection_kwargs
        refuse("transactions", options["transactional_id"])
        refuse("a custom partitioner", type(options["partitioner"]) is not aiokafka.partitioner.DefaultPartitioner)
        connection = pick(options, CONNECTION)
        if options.get("security_protocol", "").endswith("SSL"):
            connection.setdefault("ssl_context", ssl.create_default_context())
        config: Any = self.config.broker_config
        if not config.consumer_only:
            acks = options["acks"] if options["acks"] in (0, 1) else "all"
            producer = ProducerDriver(Producer(**connection, **pick(options, PRODUCER), acks=acks))
            await config.producer.connect(producer, config.fd_config._serializer, config.broker_codec)
            config.admin = AdminDriver()
            await config.admin.connect(**connection)
        if MarkHandled not in config.broker_middlewares:
            self.insert_middleware(MarkHandled)

        rack = getattr(config, "client_rack", None)
        builder = config.builder = partial(ConsumerDriver, connection, self._policy, client_rack=rack)
        return builder


class AdminDriver(AdminService):
    """Creates the topics of subscribers."""

    admin_client: Any

    async def connect(self, **connection_kwargs: Any) -> None:
        self.admin_client = Admin(**connection_kwargs)
        await self.admin_client.start()

    async def create_topics(self, topics: list[Any]) -> list[CreateResult]:
        return [CreateResult(topic.name, await self._create(topic)) for topic in topics]

    async def _create(self, topic: Any) -> BrokerError | None:
        """Create a topic unless it exists. An error is returned instead of raised, and FastStream logs it."""
        try:
            await self.admin_client.create_topic(
                topic.name, partitions=topic.num_partitions, replication_factor=topic.replication_factor
            )
        except BrokerError as error:
            if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                return error
        return None
