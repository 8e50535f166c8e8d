"""Text reads alike however it was saved, and wherever its chunks end."""

import itertools
import os
import re
import time

import pytest

from walrusmq.runtime.text.saved_text import (
    MAX_FILE_BYTES,
    LineSplitter,
    UnreadableText,
    decode,
    expand_path,
    password_in,
    read_text,
    unquoted,
)

ENCODINGS = ("utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be")


def lines_of(content, chunk_bytes, **limits):
    splitter = LineSplitter(**limits)
    chunks = (content[at : at + chunk_bytes] for at in range(0, len(content), chunk_bytes))
    return [*(line for chunk in chunks for line in splitter.feed(chunk)), *splitter.finish()]


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_each_way_of_saving_gives_the_same_lines(encoding):
    texts = (["anna:plüms", "", "ben:上 🦭"], ["", "", "a", "b"], ["k=1"], ["x" * 3000, "y"])
    for lines, mark, ending, has_last in itertools.product(texts, ("", "\ufeff"), ("\n", "\r\n"), (False, True)):
        content = (mark + ending.join(lines) + ending * has_last).encode(encoding)
        for chunk_bytes in (1, 3, len(content)):
            found = lines_of(content, chunk_bytes, is_text=not mark)
            assert found == [line.encode() for line in lines], (content, chunk_bytes)
        assert decode(content) == "\n".join(lines) + "\n"


@pytest.mark.parametrize(
    "lines",
    [[b"caf\xe9", b"\xff\xfe"], [b"\0\0\0\0\x01avro", b"\0\0\0\0\x01more"], [b"a\0b", b"c\rd"], [b"\0"], [b"\xff"], []],
)
def test_bytes_that_are_not_text_pass_unchanged(lines):
    for chunk_bytes in (1, 100):
        assert lines_of(b"".join(line + b"\n" for line in lines), chunk_bytes) == lines


def test_a_typed_line_does_not_wait_for_the_next():
    assert list(LineSplitter().feed(b"a\n")) == [b"a"]


def test_broken_text_is_reported_with_its_line():
    with pytest.raises(UnreadableText, match=r"line 3 isn't utf-16: .* --encoding"):
        lines_of("a\nb\n\udc00c".encode("utf-16", "surrogatepass"), 100)
    with pytest.raises(UnreadableText, match=r"line 2 isn't utf-8.* --encoding"):
        lines_of(b"\xef\xbb\xbfok\ncaf\xe9\n", 100, encoding="utf-8")
    with pytest.raises(UnreadableText, match="line 3 is cut off within a character"):
        lines_of("a\nb\nc".encode("utf-16")[:-1], 100)
    with pytest.raises(UnreadableText, match="line 1 is not UTF-8"):
        decode("пароль\r\n".encode("utf-16-le"))
    with pytest.raises(UnreadableText, match="line 2 is not UTF-8"):
        decode(b"a\ncaf\xe9\n")


@pytest.mark.parametrize("chunk_bytes", [1, 100])
def test_a_line_has_a_limit(chunk_bytes):
    assert lines_of(b"12345\r\n", chunk_bytes, max_line_bytes=5) == [b"12345"]
    with pytest.raises(UnreadableText, match="line 2 is longer than 5 bytes"):
        lines_of(b"a\n123456\n", chunk_bytes, max_line_bytes=5)


def test_a_file_has_a_limit(tmp_path):
    (tmp_path / "large").write_bytes(b"\n" * (MAX_FILE_BYTES + 1))
    with pytest.raises(UnreadableText, match="larger than 1 MiB"):
        read_text(tmp_path / "large")


@pytest.mark.parametrize("unit", [b"x", b"\0", b"\r", b"x\0"])
def test_a_long_line_in_small_chunks_takes_linear_time(unit):
    before_s = time.process_time()
    assert len(lines_of(unit * (8 << 20), 512)) == 1
    assert time.process_time() - before_s < 2  # copying the line for each chunk would move 64 GB


def test_any_bytes_give_the_same_outcome_in_any_chunks(chance):
    def outcome(content, chunk_bytes):
        try:
            return lines_of(content, chunk_bytes)
        except UnreadableText as error:
            return str(error)

    pieces = (b"\xff\xfe", b"\xfe\xff", b"\xef\xbb\xbf", b"\0", b"\n", b"\r", b"a", b"a\0", b"\0a", b"\xd8", b"\n\0")
    for _ in range(3000):
        content = b"".join(chance.choices(pieces, k=chance.randrange(1, 12)))
        assert outcome(content, 1) == outcome(content, 100), content


def test_a_path_that_the_locale_cannot_encode_is_refused_with_advice(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsencode", lambda path: path.encode("ascii"))
        with pytest.raises(UnreadableText, match="PYTHONUTF8=1"):
            expand_path("données")


def test_kept_endings_are_lf_cr_crlf_and_crcrlf_in_any_chunks():
    for letters in itertools.product(b"a\r\n", repeat=6):
        for content in bytes(letters) + b"z", bytes(letters) + b"\n":
            lines = re.findall(rb"a*(?:\r\r\n|\r\n|\r|\n|z)", content)
            for chunk_bytes in 1, 3, 7:
                assert lines_of(content, chunk_bytes, keeps_ends=True, encoding="utf-8") == lines


@pytest.mark.parametrize(
    ("text", "problem"), [(" \n 'p' \n\n", None), (" \n", "is empty"), ("a\nb", "more than one line")]
)
def test_a_password_is_the_only_line_with_its_spaces_and_quotes(text, problem):
    if problem is None:
        assert password_in(text) == " 'p' "
    else:
        with pytest.raises(UnreadableText, match=problem):
            password_in(text)


def test_only_one_matching_pair_of_quotes_is_taken_off_a_value():
    changed = {' " a " \r\n': "a", "'a\"'": 'a"', '""': "", " a ": "a"}
    kept = ['"', "", "\"a'", '"a" "b"', "aba", 'a"']
    assert [unquoted(text) for text in (*changed, *kept)] == [*changed.values(), *kept]
