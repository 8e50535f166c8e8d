"""What a setting is, and where its value comes from: a flag, an environment variable or a TOML file."""

import dataclasses
import datetime
import logging
import os
import re
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import Any, NamedTuple, dataclass_transform

from walrusmq.broker.settings.scopes import Measure, Scope
from walrusmq.broker.settings.typed_values import WrongValue, plain_text
from walrusmq.broker.settings.value_types import HIDDEN, Boolean, ConfigType, Integer, UrlText, ValueType
from walrusmq.runtime.text.saved_text import UnreadableText, expand_path, unquoted

logger = logging.getLogger("walrusmq.settings")

#: An error shows this much of a name or a value. No real name is longer.
MAX_SHOWN_CHARACTERS = 200

#: The prefix of our variables. An unknown name after it is a typo, and the node refuses to start.
ENVIRONMENT_PREFIX = "WALRUS_"
#: The prefix that people expect from the command's name.
MISTAKEN_PREFIX = "WALRUSMQ_"
#: Other programs may use that prefix too. So the node refuses to start only if the rest of the name is this similar (0
#: to 1) to a setting.
MISTAKEN_LIKENESS = 0.8
#: Names the settings file. It isn't a setting, since a file can't name itself.
CONFIG_VARIABLE = "WALRUS_CONFIG"
#: Our container image sets this variable. It enables the image's defaults, and makes `SWITCH_VARIABLE` default to true.
IMAGE_VARIABLE = "WALRUS_IN_IMAGE"
#: The origin of the image's defaults, in words.
IMAGE_ORIGIN = "the image"
#: Whether ``KAFKA_*`` variables count as settings. Outside the image they often belong to clients.
SWITCH_VARIABLE = "WALRUS_KAFKA_VARIABLES"
#: Tells client commands where the brokers are. The broker ignores it.
BOOTSTRAP_VARIABLE = "WALRUS_BOOTSTRAP"
#: These give client commands their credentials. The broker ignores them too.
LOGIN_VARIABLES = ("WALRUS_COMMAND_CONFIG", "WALRUS_USER", "WALRUS_PASSWORD", "WALRUS_TLS_CA")
#: Kafka's names for settings that have another name here. Both work.
KAFKAS_NAMES = {
    "authorizer.class.name": "authorizer",
    "broker.id": "node.id",
    "log.dir": "data.dir",
    "log.dirs": "data.dir",
    "log.retention.hours": "log.retention.ms",
    "log.retention.minutes": "log.retention.ms",
    "log.roll.hours": "log.roll.ms",
}
#: Kafka's time settings that use a different unit from ours.
MS_PER_UNIT = {"log.retention.hours": 3_600_000, "log.retention.minutes": 60_000, "log.roll.hours": 3_600_000}
AUTHORIZERS = {"": "none", "org.apache.kafka.metadata.authorizer.StandardAuthorizer": "standard"}
#: The authorizer of Kafka with ZooKeeper. It has the same rules.
ACL_AUTHORIZER = "kafka.security.authorizer.AclAuthorizer"
#: The explanation that an error gives for rejecting a JAAS setting.
OWN_USERS = "users are in the metadata log: see first.user and `walrusmq users --help`"
#: Stands for a value that wasn't given.
UNSET = object()
#: Names that aren't settings, each with the setting that the user probably meant.
MEANT_NAMES = {"host": "listen", "listener": "listen", "port": "listen", "rack": "broker.rack", "zone": "broker.rack"}

_SECRET_NAME = re.compile(
    r"(?i)(?:pas+w\w{0,200}+|passphrase|secret|jaas.config|[._-]key|certificates|certificate.chain)\Z"
)
_SLIPPED_SECRET = re.compile(
    r"""(?i)(?:passw|passphrase|secret|jaas|user_|store\.cert|[._-]key)[^\s=]{0,200}+\s*+=|LoginModule"""
)


class SettingError(Exception):
    """A setting that isn't valid. The message says what is allowed, or names the most similar setting."""


class UnknownSetting(SettingError):
    """There is no setting of this name."""


class Source(Enum):
    """Where a value came from. Later sources override earlier ones."""

    DEFAULT = "default"
    KAFKAS_VARIABLE = "Kafka's variable"
    FILE = "file"
    ENVIRONMENT = "environment"
    FLAG = "flag"
    CLUSTER = "the cluster's value"
    ALL_NODES = "set for all nodes at run time"
    THIS_NODE = "set for this node at run time"


class TopicConfig(NamedTuple):
    """A topic setting. It falls back to the node's setting ``node_config``, or to ``default`` if there is none."""

    name: str
    type: ValueType
    node_config: str | None
    documentation: str
    default: str | None = None


class Setting(NamedTuple):
    """One setting. If ``default`` is None, ``meaning`` says what happens while it is unset.

    ``is_changeable``: whether clients can change it while the node runs.
    ``keeps``: how much data a value keeps, for the settings of `Scope.DATA`.
    """

    name: str
    type: ValueType
    default: Any
    meaning: str
    is_kafkas: bool
    is_changeable: bool = False
    scope: Scope = Scope.NODE
    keeps: Measure | None = None

    @property
    def flag(self) -> str:
        return "--" + self.name.replace(".", "-")

    @property
    def variable(self) -> str:
        return ENVIRONMENT_PREFIX + self.name.replace(".", "_").upper()

    @property
    def attribute(self) -> str:
        return self.name.replace(".", "_")

    @property
    def is_secret(self) -> bool:
        """Whether the value must be hidden in logs, errors and responses."""
        return self.type.config_type is ConfigType.PASSWORD

    def render(self, value: object) -> str | None:
        """The value as text, None if it is unset. A secret is hidden, whatever its type renders."""
        if value is None:
            return None
        return HIDDEN if self.is_secret else self.type.render(value)


@dataclass_transform(kw_only_default=True, eq_default=False)
def section[T](title: str, scope: Scope) -> Callable[[type[T]], type[T]]:
    """Declare a base class of `Settings`. Its settings appear under ``title`` in ``--help-all`` and in the manual.

    They have this ``scope``, unless they name another. A setting that says what it ``keeps`` has `Scope.DATA`.
    """

    def declare(cls: type[T]) -> type[T]:
        cls.TITLE = title  # type: ignore[attr-defined]
        cls.SCOPE = scope  # type: ignore[attr-defined]
        return dataclasses.dataclass(cls, kw_only=True, init=False, eq=False, repr=False)

    return declare


def ours(
    value_type: ValueType,
    default: Any,
    meaning: str,
    *,
    is_changeable: bool = False,
    scope: Scope | None = None,
    keeps: Measure | None = None,
) -> Any:
    """A setting that Kafka doesn't have, or that works differently there."""
    row = (value_type, default, meaning, False, is_changeable)
    return dataclasses.field(default=default, metadata={"row": row, "scope": scope, "keeps": keeps})


def kafkas(
    value_type: ValueType,
    default: Any,
    meaning: str,
    *,
    is_changeable: bool = False,
    scope: Scope | None = None,
    keeps: Measure | None = None,
) -> Any:
    """A setting with Kafka's name and Kafka's meaning."""
    row = (value_type, default, meaning, True, is_changeable)
    return dataclasses.field(default=default, metadata={"row": row, "scope": scope, "keeps": keeps})


def as_text(name: str, value: object, where: str) -> str:
    """A value as a flag would spell it: text, a number, true or false, a path, a timedelta, or a list of these.

    Raises SettingError for anything else; ``where`` says where the value came from.
    """
    match value:
        case str():
            return value
        case bool():
            return "true" if value else "false"
        case int() if value.bit_length() > MAX_SHOWN_CHARACTERS:  # str() would be slow, or raise
            raise SettingError(f"{name} ({where}) is a number with too many digits")
        case int() | float():
            return str(value)
        case datetime.timedelta():
            return f"{value // datetime.timedelta(milliseconds=1)}ms"
        case os.PathLike():
            return os.fsdecode(value)
        case list() | tuple():
            return ",".join(as_text(name, item, where) for item in value)

    given = HIDDEN if is_secret_name(name) else repr(value)
    raise SettingError(f"{name} is {given} ({where}), but must be text, a number, true or false, or a list of these")


def as_texts(given: Mapping[str, object]) -> list[tuple[str, str]]:
    """The settings from a program or the command line, with their values converted to text."""
    return [(name, as_text(name, value, origin_in_words(name, Source.FLAG, None))) for name, value in given.items()]


def read_value(setting: Setting, given_name: str, text: str, source: Source, where: str) -> object:
    """The value that a flag, variable or file means, or `UNSET` if it is to be ignored. Raises SettingError.

    ``given_name`` is the setting's name, or one of `KAFKAS_NAMES`. ``where`` is its origin in words.
    """
    if setting.name == "data.dir" and _is_misnamed_data_folder(text):
        logger.warning("the data is in a folder that is literally named %r (%s): stop and move it", text, where)
        return text

    has_login = re.search("[@?#]", text) if isinstance(setting.type, UrlText) else re.search("://[^/@]*+@", text)
    is_hidden = setting.is_secret or has_login
    reported = f"{given_name} is {HIDDEN if is_hidden else quote_text(text)} ({where})"

    plain = text if setting.is_secret else unquoted(text)
    # An empty value must not disable an authorizer that another source has enabled.
    if given_name == "authorizer.class.name" and not plain:
        return UNSET
    if setting.is_secret and source is Source.ENVIRONMENT and not unquoted(text):
        return UNSET

    try:
        if not setting.is_secret:
            plain = plain_text(setting.name, setting.type, _in_our_terms(given_name, plain))
        value = setting.type.parse(plain)
    except ValueError as error:
        if source is Source.ENVIRONMENT and not unquoted(text):
            return UNSET
        if isinstance(error, WrongValue):
            raise SettingError(f"{reported}: {error}") from None
        meaning = (
            f", which is {plain}" if plain != unquoted(text) and plain.isdecimal() and not setting.is_secret else ""
        )
        raise SettingError(f"{reported}{meaning}, but must be {setting.type.allowed}") from None

    if setting.name in ("cluster.secret", "previous.cluster.secret") and text != unquoted(text):
        # Don't strip the secret: running nodes use the whole text, and would reject a node that uses less of it.
        logger.warning("%s and has quotes, spaces or a line ending around it. They count as a part of it", reported)
    return value


def _is_misnamed_data_folder(text: str) -> bool:
    """Whether an earlier version took a text such as ``~/data`` literally, and stored data there."""
    is_odd = text != unquoted(text) or text.startswith(("~", "$")) or re.search(r", *+\.{0,2}[/~]|,\Z|\$\{", text)
    if not is_odd:
        return False
    from walrusmq.broker.data_folder import IDENTITY_NAME

    return os.path.exists(os.path.join(text, IDENTITY_NAME))


def _in_our_terms(given_name: str, text: str) -> str:
    """Convert the value of one of `KAFKAS_NAMES` for the setting that it stands for. Raises ValueError."""
    if given_name == "authorizer.class.name":
        if text == ACL_AUTHORIZER:
            return "standard"
        if text not in AUTHORIZERS:
            raise WrongValue("authorizers written in Java can't run here: use authorizer=standard")
        return AUTHORIZERS[text]

    if given_name in ("log.dir", "log.dirs"):
        text = text.rstrip(", ")
        if "," in text and not os.path.isdir(text):
            raise WrongValue("this is a list, but a node keeps all its data in one folder")

    if given_name in MS_PER_UNIT and not text[-1:].isalpha():
        count = Integer(-1).parse(plain_text(given_name, Integer(-1), text))
        return str(count * MS_PER_UNIT[given_name] if count > 0 else count)
    return text


def is_switched_on(environ: Mapping[str, str], variable: str, *, default: bool = False) -> bool:
    """The value of a variable that is true or false. Raises SettingError."""
    text = unquoted(environ.get(variable, ""))
    try:
        return Boolean().parse(plain_text(variable, Boolean(), text)) if text else default
    except ValueError:
        raise SettingError(f"{variable} is {quote_text(text)}, but must be true or false") from None


def settings_file_path(text: str) -> str | None:
    """The file that ``--config`` or its variable names; None if the text is empty. Raises SettingError."""
    try:
        return text if os.path.exists(text) else expand_path(text) or None
    except UnreadableText as error:
        raise SettingError(f"can't read the settings file {quote_text(text)}: {error}") from None


def quote_text(text: str) -> str:
    """Quote and escape a user's text for an error message. It is cut if it is long or seems to contain a secret."""
    slipped = _SLIPPED_SECRET.search(text, 0, MAX_SHOWN_CHARACTERS)
    end = slipped.end() if slipped else MAX_SHOWN_CHARACTERS
    return repr(text[:end]) + ("..." if len(text) > end else "")


def is_secret_name(name: str) -> bool:
    """Whether a value under this name may be a secret, even if the name is misspelt."""
    return _SECRET_NAME.search(name[-MAX_SHOWN_CHARACTERS:]) is not None


def read_variables(environ: Mapping[str, str], known: Mapping[str, Setting]) -> Iterable[tuple[str, str]]:
    """The variables that are settings, by dotted name. Raises UnknownSetting for a probable spelling mistake."""
    for variable, text in environ.items():
        variable = variable.removeprefix("\ufeff")  # the first line of an env file with a byte order mark
        if variable.startswith(MISTAKEN_PREFIX):
            _refuse_mistaken_prefix(variable, text, known)
        if not variable.startswith(ENVIRONMENT_PREFIX) or variable in (
            CONFIG_VARIABLE,
            IMAGE_VARIABLE,
            SWITCH_VARIABLE,
            BOOTSTRAP_VARIABLE,
            *LOGIN_VARIABLES,
        ):
            continue

        name = variable.removeprefix(ENVIRONMENT_PREFIX).lower().replace("_", ".")
        if name in known or not is_service_link(variable, text):
            yield name, text


def _refuse_mistaken_prefix(variable: str, text: str, known: Mapping[str, Setting]) -> None:
    """Raise UnknownSetting if the variable looks like a setting with the wrong prefix."""
    name = variable.removeprefix(MISTAKEN_PREFIX).lower().replace("_", ".")
    if ENVIRONMENT_PREFIX + name.upper() == CONFIG_VARIABLE:
        meant: str | None = CONFIG_VARIABLE
    elif name not in known and is_service_link(variable, text):
        meant = None
    else:
        nearest = _nearest(name, known, MISTAKEN_LIKENESS)
        meant = known[nearest].variable if nearest else None
    if meant:
        raise UnknownSetting(f"the environment has {variable}, which isn't read: did you mean {meant}?")


def is_service_link(variable: str, text: str) -> bool:
    """Whether Kubernetes or an old Docker set the variable, because a service is called walrus or walrusmq."""
    variable = variable[-MAX_SHOWN_CHARACTERS:]  # bounds the time of the search
    if re.search(r"_(SERVICE_HOST|SERVICE_PORT(_\w{1,63})?|PORT_[0-9]+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)\Z", variable):
        return True
    return variable.endswith("_PORT") and text.startswith(("tcp://", "udp://"))


def origin_in_words(name: str, source: Source, file: str | None) -> str:
    """The source in words, with the flag, variable or file that set it."""
    dashes = repr(name[:MAX_SHOWN_CHARACTERS])[1:-1].replace(".", "-")  # an unknown name can be any text
    match source:
        case Source.DEFAULT:
            return "default"
        case Source.FILE:
            return f"file {file}"
        case Source.ENVIRONMENT:
            return f"environment {ENVIRONMENT_PREFIX}{dashes.replace('-', '_').upper()}"
        case Source.FLAG:
            return f"flag --{dashes}"
        case Source.CLUSTER | Source.ALL_NODES | Source.THIS_NODE | Source.KAFKAS_VARIABLE:
            return str(source.value)


def unknown_setting(
    name: str, source: Source | None, known: Mapping[str, Setting], file: str | None = None
) -> UnknownSetting:
    """The error for an unknown name, with the most similar setting. ``source`` is None if a program gave the name."""
    where = f" ({origin_in_words(name, source, file)})" if source else ""
    nearest = _nearest(name, known)
    advice = f"did you mean {_spelling(known[nearest], source)}?" if nearest else "`walrusmq config` lists all settings"
    if name.endswith(".sasl.jaas.config"):
        advice = OWN_USERS
    return UnknownSetting(f"there is no setting {quote_text(name)}{where}: {advice}")


def _nearest(name: str, known: Iterable[str], likeness: float = 0.6) -> str | None:
    """The setting that was probably meant."""
    import difflib

    if len(name) > MAX_SHOWN_CHARACTERS:  # difflib would be slow
        return None
    name = re.sub(r"[_-]", ".", name.removeprefix(ENVIRONMENT_PREFIX).lower())
    if name in MEANT_NAMES:
        return MEANT_NAMES[name]
    return next(iter(difflib.get_close_matches(name, known, n=1, cutoff=likeness)), None)


def _spelling(setting: Setting, source: Source | None) -> str:
    match source:
        case Source.FLAG:
            return setting.flag
        case Source.ENVIRONMENT:
            return setting.variable
    return setting.name
