"""Notices UTF-8 that ``--encoding`` would garble. Most encodings accept any bytes, so decoding doesn't. No I/O."""

from __future__ import annotations

import codecs
from collections.abc import Callable

from walrusmq.cli.produce.notices import warning

ENOUGH_CHARACTERS = 16
"""Text in another encoding doesn't begin with so many valid characters of UTF-8 beyond ASCII by chance."""


class EncodingCheck:
    """Reads the input as UTF-8, until that has either failed or become certain."""

    def __init__(self, encoding: str | None, note: Callable[[str], None]) -> None:
        self._encoding = encoding
        self._note = note
        self._is_settled = encoding is None or codecs.lookup(encoding).name.startswith("utf")
        self._decoder = codecs.getincrementaldecoder("utf-8")()
        self._characters = 0
        self._has_text = False

    def feed(self, data: bytes, *, is_last: bool) -> None:
        """Take the next bytes of the input."""
        if self._is_settled:
            return

        try:
            text = self._decoder.decode(data, is_last)
        except UnicodeDecodeError as error:
            text = error.object[: error.start].decode()
            self._is_settled = True

        if not self._has_text and text.startswith("\ufeff"):  # a byte order mark overrules the option
            self._is_settled = True
            return

        self._has_text |= bool(text)
        self._characters += len(text) - len(text.encode("ascii", "ignore"))
        is_all_valid = is_last and not self._is_settled
        if self._characters < (1 if is_all_valid else ENOUGH_CHARACTERS):
            return

        self._is_settled = True
        self._note(warning(f"the text is also valid UTF-8. If it is that, leave out --encoding {self._encoding}"))
