"""Finds the record behind a dead letter, for ``walrusmq redrive``.

`Consumer.process`, ``groups skip``, Spring and Kafka Connect write a whole copy of the record, and add headers that say
where it came from. A share group's dead letter may lack the copy, or its headers. Its record is then read again.

If that job is gone, or another record has its offset, the letter can't be sent. Without ``__dlq.errors.topic.id``, only
a record that is a minute newer than the letter counts as another.
"""

import hashlib
from collections import defaultdict
from typing import NamedTuple

from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.records.key_places import KeyPlaces
from walrusmq.cli.redrive.latest_values import LatestValues
from walrusmq.cli.redrive.original_records import HiddenRecord, OriginalRecords
from walrusmq.cli.topics.setting_effects import is_compacted, readable_configs
from walrusmq.client import Admin, BrokerError, Consumer, Record, TopicPartition
from walrusmq.client.dead_letter_headers import ORIGIN, latest_header
from walrusmq.protocol.dead_letters import IS_WHOLE, QUEUE_PREFIX, TIMESTAMP, TOPIC_ID
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted


class DeadLetterFormat(NamedTuple):
    """How one writer of dead letters names its headers."""

    prefix: str
    """Its headers begin with this."""
    origin: str = ""
    """What follows the prefix in the headers about the record's origin."""
    other_prefixes: tuple[str, ...] = ()
    """Those of its further headers."""

    def header(self, field: str) -> str:
        """The name of the header for the origin's ``topic``, ``partition`` or ``offset``."""
        return f"{self.prefix}{self.origin}{field}"


OF_PROCESS = DeadLetterFormat("dead-letter-")
OF_SHARE_GROUP = DeadLetterFormat(QUEUE_PREFIX)
OF_CONNECT = DeadLetterFormat("__connect.errors.")
OF_SPRING = DeadLetterFormat("kafka_dlt-", origin="original-")
OF_SPRING_RETRIES = DeadLetterFormat(
    "kafka_original-", other_prefixes=("kafka_dlt-", "kafka_exception-", "kafka_key-exception-", "retry_topic-")
)
"""That of ``@RetryableTopic``. A record that kept ``retry_topic-attempts`` would get no retries."""
SPRING_KINDS = (OF_SPRING, OF_SPRING_RETRIES)
KINDS = {kind.header("topic"): kind for kind in (OF_PROCESS, OF_SHARE_GROUP, OF_CONNECT, *SPRING_KINDS)}
SPRING_NUMBER_BYTES = {"partition": 4, "offset": 8}
"""Spring writes big-endian numbers. The others write digits."""
ANY_PARTITION = -1
CODEC = "gzip"
"""Every client reads gzip. Our usual lz4 would stop kafkajs, and the Python clients that lack their extra."""
MAX_CLOCK_LEAD_MS = 60_000
"""For dead letters without a topic id: a record that is later by more than this belongs to a new topic."""
DIGEST_BYTES = 15
MAX_DIGITS = 19
NO_TOPIC = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.INVALID_TOPIC_EXCEPTION)


class Job(NamedTuple):
    """The record that a dead letter stands for. Several groups' dead letters of one record have the same job."""

    topic: str
    digest: bytes
    is_dated: bool
    """Whether the digest covers the record's timestamp. Otherwise a topic that was created again could repeat it."""


class DeadLetter(NamedTuple):
    """A record of a dead-letter topic, and what its headers say."""

    record: Record
    kind: DeadLetterFormat | None = None
    """None if no header names its origin."""
    copy: Record | None = None
    """Its key and value, at the place where they have failed. None without a ``kind``, or with a ``problem``."""
    job: Job | None = None
    group: str | None = None
    problem: str = ""
    """What is wrong with its headers."""


class Undeliverable(Exception):
    """A dead letter can't be sent back. The message says why."""


class TemporarilyUndeliverable(Undeliverable):
    """Nothing is wrong with the dead letter, so it is never passed over."""


class Origins:
    """Turns dead letters into their original records. ``consumer`` is used only for reading those records."""

    def __init__(self, admin: Admin, consumer: Consumer, *, to: str | None, may_overwrite: bool) -> None:
        self._admin = admin
        self._consumer = consumer
        self._to = to
        self._may_overwrite = may_overwrite
        self._latest = LatestValues(admin, consumer)
        self._compacted: dict[str, bool] = {}
        self._unreadable: set[str] = set()
        self._partition_counts: dict[str, int] = {}
        self._topic_ids: dict[str, bytes] = {}
        self._without_headers: set[tuple[int, int]] = set()
        """The partitions and offsets of the dead letters whose records' headers are lost."""
        self._kept_places: defaultdict[str, KeyPlaces] = defaultdict(KeyPlaces)
        self._originals = OriginalRecords(admin, consumer)

    def expect(self, dead_letters: list[DeadLetter]) -> None:
        """Name the dead letters that come next."""
        places = [
            (TopicPartition(letter.copy.topic, letter.copy.partition), letter.copy.offset)
            for letter in dead_letters
            if letter.copy is not None and not _is_whole(letter)
        ]
        self._originals.expect(places)

    async def record_of(self, dead_letter: DeadLetter) -> Record:
        """The record to send, with its topic and its partition or `ANY_PARTITION`. Raises Undeliverable."""
        record = await self._place(dead_letter)
        if await self._must_be_latest(record):
            await self._check_is_latest(record)
        return record

    async def foresee(self, dead_letter: DeadLetter) -> Record | None:
        """Note a dead letter that is to be sent, so that `warn` covers it. Returns its record, if it has one."""
        try:
            record = await self._place(dead_letter)
            await self._must_be_latest(record)
        except Undeliverable, BrokerError:  # `record_of` raises it when it is its turn
            return None

        if record.key is not None and record.partition != ANY_PARTITION:
            self._kept_places[record.topic].add(record.key, record.partition)
        return record

    def warn(self, doubts: Doubts) -> None:
        """Name lost headers, the topics whose settings can't be read, and those that have gained partitions."""
        if self._without_headers:
            doubts.add(
                f"{counted(len(self._without_headers), 'job')} would go back without headers. Their topics no longer "
                "have them, and their dead letters have only the key and value"
            )

        for topic in sorted(self._unreadable):
            doubts.add(
                f"if {topic} is compacted, these records replace newer values. "
                "Checking that needs the right DESCRIBE_CONFIGS"
            )

        for topic, places in self._kept_places.items():
            if not places.fit(self._partition_counts[topic]):
                doubts.add(
                    f"records return to their old partitions of {topic}, but producers put some of their keys "
                    "elsewhere. To place dead letters by key, send them with produce --json --repartition instead"
                )

    async def _place(self, dead_letter: DeadLetter) -> Record:
        record = await self._find_original(dead_letter)
        if self._to is not None and self._to != record.topic:
            record = record._replace(topic=self._to, partition=ANY_PARTITION)

        if record.topic == dead_letter.record.topic:
            raise Undeliverable("it names its own topic as its origin")
        if record.partition >= await self._partition_count(record.topic):
            record = record._replace(partition=ANY_PARTITION)
        return record

    async def _find_original(self, letter: DeadLetter) -> Record:
        dead_letter, copy = letter.record, letter.copy
        if letter.kind is None and self._to is not None:
            return dead_letter
        if letter.kind is None:
            raise Undeliverable(
                f"no header says where it came from, so {dead_letter.topic} may be no dead-letter topic (see --to)"
            )
        if copy is None:
            raise Undeliverable(letter.problem)
        if _is_whole(letter):
            return copy

        where = TopicPartition(copy.topic, copy.partition)
        partitions = await self._partition_count(where.topic)
        try:
            found = await self._originals.find(where, copy.offset, partitions) if where.partition < partitions else None
        except HiddenRecord as error:
            raise TemporarilyUndeliverable(str(error)) from None

        if dead_letter.key is not None or dead_letter.value is not None:
            if found and (found.key, found.value) == (dead_letter.key, dead_letter.value):
                return found
            self._without_headers.add((dead_letter.partition, dead_letter.offset))
            return copy

        if found is None or not self._is_its_job(dead_letter, found):
            raise Undeliverable(f"it has no copy of its record, and offset {copy.offset} of {where} is gone")
        return found

    def _is_its_job(self, dead_letter: Record, found: Record) -> bool:
        """Another record may have taken the offset: after the topic was created again, or its log was cut back."""
        topic_id = dead_letter.header(TOPIC_ID)
        if topic_id is None:
            return found.timestamp <= dead_letter.timestamp + MAX_CLOCK_LEAD_MS

        is_same_topic = topic_id == self._topic_ids[found.topic].hex().encode()
        return is_same_topic and dead_letter.header(TIMESTAMP) == b"%d" % found.timestamp

    async def _must_be_latest(self, record: Record) -> bool:
        """Whether the record would replace a newer value of its key."""
        if self._may_overwrite or record.key is None:
            return False

        if record.topic not in self._compacted:
            configs = await readable_configs(self._admin, record.topic)
            self._compacted[record.topic] = is_compacted(configs)
            if not configs:
                self._unreadable.add(record.topic)
        return self._compacted[record.topic]

    async def _check_is_latest(self, record: Record) -> None:
        advice = "--overwrite sends it anyway"
        if record.partition == ANY_PARTITION:
            raise TemporarilyUndeliverable(
                f"{record.topic} is compacted, and may have a newer value for its key ({advice})"
            )
        if not await self._latest.is_latest(record):
            raise Undeliverable(f"{record.topic} is compacted, and the key has a newer value or was deleted ({advice})")

    async def _partition_count(self, topic: str) -> int:
        if topic not in self._partition_counts:
            try:
                (found,) = await self._admin.describe_topics(topic)
            except BrokerError as error:
                if error.code not in NO_TOPIC:
                    raise
                raise Undeliverable(f"its topic {topic} doesn't exist") from None
            if found.is_internal:
                raise Undeliverable(f"its topic {topic} is internal")
            self._topic_ids[topic] = found.topic_id
            self._partition_counts[topic] = len(found.partitions)
        return self._partition_counts[topic]


def find_format(dead_letter: Record) -> DeadLetterFormat | None:
    """If a record was dead-lettered more than once, only the last set of headers counts."""
    for name, _ in reversed(dead_letter.headers):
        if name in KINDS:
            return KINDS[name]
    return None


def failed_group(dead_letter: Record) -> str | None:
    """The group that has given a record up, if its dead letter says so."""
    kind = find_format(dead_letter)
    return None if kind is None else _group_in(_before_retries(dead_letter), kind)


def _group_in(dead_letter: Record, kind: DeadLetterFormat) -> str | None:
    if kind == OF_PROCESS:
        name = latest_header(dead_letter, kind.header("group"))
    elif kind == OF_SHARE_GROUP:
        name = dead_letter.header(kind.header("group"))
    elif kind == OF_CONNECT:
        name = (connector := dead_letter.header(kind.header("connector.name"))) and b"connect-" + connector
    else:
        name = dead_letter.header(OF_SPRING.header("consumer-group"))
    return name.decode(errors="replace") if name else None


def read_letter(record: Record) -> DeadLetter:
    """Read a dead letter's headers. It raises nothing, because the letters before a faulty one are still sent."""
    kind = find_format(record)
    if kind is None:
        return DeadLetter(record)

    first = _before_retries(record)
    try:
        copy = _copy_in(first, kind)
    except Undeliverable as error:
        return DeadLetter(record, kind, problem=str(error))

    group = _group_in(first, kind)
    facts: tuple[object, ...] = (copy.key, copy.value, copy.headers)
    date = None
    if kind == OF_SHARE_GROUP and (date := record.header(TIMESTAMP)):
        facts = (record.header(TOPIC_ID),)  # only some groups' dead letters may have a copy
    elif kind == OF_PROCESS and group is not None:
        date = latest_header(record, kind.header("timestamp")) or b"%d" % record.timestamp

    text = repr((copy.topic, copy.partition, copy.offset, date, facts))
    job = Job(copy.topic, hashlib.blake2b(text.encode(), digest_size=DIGEST_BYTES).digest(), date is not None)
    return DeadLetter(record, kind, copy, job, group)


def _is_whole(letter: DeadLetter) -> bool:
    return letter.kind != OF_SHARE_GROUP or letter.record.header(IS_WHOLE) == b"true"


def _before_retries(dead_letter: Record) -> Record:
    """A dead letter as it first came into its topic. Each round in a retry topic has added its headers."""
    own_topic = dead_letter.topic.encode()
    while latest_header(dead_letter, ORIGIN) == own_topic and find_format(dead_letter) == OF_PROCESS:
        try:
            copy = _copy_in(dead_letter, OF_PROCESS)
        except Undeliverable:  # `_copy_in` raises it again for the result
            break
        if find_format(copy) != OF_PROCESS:
            break
        dead_letter = copy
    return dead_letter


def _copy_in(dead_letter: Record, kind: DeadLetterFormat) -> Record:
    """A dead letter's key and value at the place that its headers name, without those headers."""
    headers = dead_letter.headers
    topic_header = kind.header("topic")
    first_own = 0  # Spring's headers about the exception may come first
    if kind not in SPRING_KINDS:
        first_own = len(headers) - 1
        while headers[first_own][0] != topic_header:
            first_own -= 1

    prefixes = (kind.prefix, *kind.other_prefixes)
    others = [header for header in headers[first_own:] if not header[0].startswith(prefixes)]

    latest = dict(headers)
    return Record(
        topic=(latest[topic_header] or b"").decode(errors="replace"),
        partition=_number(latest, kind, "partition"),
        offset=_number(latest, kind, "offset"),
        timestamp=dead_letter.timestamp,
        key=dead_letter.key,
        value=dead_letter.value,
        headers=(*headers[:first_own], *others),
    )


def _number(headers: dict[str, bytes | None], kind: DeadLetterFormat, field: str) -> int:
    header = kind.header(field)
    text = headers.get(header) or b""
    if kind in SPRING_KINDS and len(text) == SPRING_NUMBER_BYTES[field]:
        return int.from_bytes(text)

    if not (text.isdigit() and len(text) <= MAX_DIGITS):
        raise Undeliverable(f"its header {header} isn't a number")
    return int(text)
