"""Parses the schema registry's subject names. A *context* is a namespace with its own subjects and schema ids.

``:.name:subject`` is in the context ``.name``, and a plain name is in the default context.
"""

import re

from walrusmq.broker.registry.errors import Code, Refused

DEFAULT_CONTEXT = "."
ALL_CONTEXTS = ":*:"
GLOBAL = ""
"""The name under which the configuration and the mode of the whole registry are kept."""
MAX_SUBJECT_LENGTH = 1024

_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f]")


def split(subject: str) -> tuple[str, str]:
    """The context, and the name within it."""
    if not subject.startswith(":."):
        return DEFAULT_CONTEXT, subject
    context, _, name = subject[1:].partition(":")
    return context, name


def join_subject(context: str, name: str) -> str:
    """The reverse of `split`. With an empty name, it stands for the context itself."""
    return name if context == DEFAULT_CONTEXT else f":{context}:{name}"


def within(context: str, subject: str) -> str:
    """Return a subject's full, canonical name. It is in ``context`` unless it has a context prefix of its own."""
    while subject.startswith(":."):
        context, subject = split(subject)
        if context != DEFAULT_CONTEXT:
            break
    return join_subject(context, subject)


def topic_of(subject: str) -> str:
    """The topic whose ACLs apply to a subject."""
    name = split(subject)[1]
    return name.rpartition("-")[0] if name.endswith(("-key", "-value")) else name


def check_subject(subject: str, *, may_be_context: bool = False) -> None:
    """Raise Refused unless something may be stored under this name."""
    name = split(subject)[1]
    is_reserved = name in ("__GLOBAL", "__EMPTY") or name.startswith((ALL_CONTEXTS, ":."))
    if is_reserved or not (name or may_be_context):
        raise Refused(Code.INVALID_SUBJECT, f"The specified subject '{subject}' is not valid: that name is reserved.")
    if len(subject) > MAX_SUBJECT_LENGTH or _CONTROL_CHARACTER.search(subject):
        why = f"A subject has at most {MAX_SUBJECT_LENGTH} characters, and no control characters."
        raise Refused(Code.INVALID_SUBJECT, why)
